package compare

import (
	"cmp"
	"strconv"
	"strings"
)

// position is the parsed form of the record header that says where an event was in the database's log. Positions are
// comparable only within one stream, which is the WAL, a series of binlog files, a MySQL server or a MariaDB domain.
//
//	                 header             stream    high  low  row
//	Postgres LSN     1/A0#2             lsn       1     160  2
//	binlog position  bin.000009:900#2   bin       9     900  2
//	MySQL GTID       UUID:7#2           UUID      0     7    2
//	MariaDB GTID     0-1-7#2            domain 0  0     7    2
type position struct {
	stream    string
	high, low uint64 // the transaction's place in the stream
	row       uint64 // the row's index in the transaction
}

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.high, q.high), cmp.Compare(p.low, q.low), cmp.Compare(p.row, q.row))
}

// parsePosition parses TRANSACTION#ROW. The position is meaningless unless ok is true.
func parsePosition(text string) (p position, ok bool) {
	tx, index, ok := strings.Cut(text, "#")
	if !ok {
		return position{}, false
	}
	row, err := strconv.ParseUint(index, 10, 64)
	if err != nil {
		return position{}, false
	}

	tx = strings.TrimSuffix(tx, "/snapshot") // a snapshot's rows have its log position with this suffix
	if high, low, isLSN := strings.Cut(tx, "/"); isLSN {
		p, ok = parseLSN(high, low)
	} else if colon := strings.LastIndexByte(tx, ':'); colon > 0 {
		p, ok = parseMySQL(tx[:colon], tx[colon+1:])
	} else {
		p, ok = parseMariaDB(tx)
	}
	p.row = row
	return p, ok
}

// parseLSN parses the two hexadecimal halves of an LSN.
func parseLSN(highText, lowText string) (position, bool) {
	high, highErr := strconv.ParseUint(highText, 16, 32)
	low, lowErr := strconv.ParseUint(lowText, 16, 32)
	return position{stream: "lsn", high: high, low: low}, highErr == nil && lowErr == nil
}

// parseMySQL parses a binlog file and an offset, or a server's UUID and a transaction number.
func parseMySQL(name, number string) (position, bool) {
	low, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return position{}, false
	}
	dot := strings.LastIndexByte(name, '.')
	if dot <= 0 { // not a file name
		return position{stream: name, low: low}, true
	}
	file, err := strconv.ParseUint(name[dot+1:], 10, 64)
	return position{stream: name[:dot], high: file, low: low}, err == nil
}

// parseMariaDB parses DOMAIN-SERVER-SEQUENCE.
func parseMariaDB(gtid string) (position, bool) {
	domain, rest, _ := strings.Cut(gtid, "-")
	_, sequence, _ := strings.Cut(rest, "-") // empty, and so not a number, if a dash is missing
	low, err := strconv.ParseUint(sequence, 10, 64)
	return position{stream: "domain " + domain, low: low}, err == nil
}
