package compare

import (
	"slices"
	"strconv"
	"strings"
)

// position is a parsed position header: an LSN, a binlog file and offset, or a GTID, followed
// by the row index. Positions are comparable only within one stream, which is the WAL, a
// series of binlog files, a MySQL server or a MariaDB domain.
type position struct {
	stream string
	n      [3]uint64
}

func (p position) compare(q position) int { return slices.Compare(p.n[:], q.n[:]) }

// parsePosition parses TX#INDEX.
func parsePosition(text string) (p position, ok bool) {
	tx, index, ok := strings.Cut(text, "#")
	if !ok {
		return p, false
	}
	var err error
	p.n[2], err = strconv.ParseUint(index, 10, 64)
	if err != nil {
		return p, false
	}
	tx = strings.TrimSuffix(tx, "/snapshot")
	if high, low, ok := strings.Cut(tx, "/"); ok {
		h, err1 := strconv.ParseUint(high, 16, 32)
		l, err2 := strconv.ParseUint(low, 16, 32)
		p.stream, p.n[0], p.n[1] = "lsn", h, l
		return p, err1 == nil && err2 == nil
	}
	if i := strings.LastIndexByte(tx, ':'); i > 0 {
		p.n[1], err = strconv.ParseUint(tx[i+1:], 10, 64)
		if err != nil {
			return p, false
		}
		p.stream = tx[:i]
		if dot := strings.LastIndexByte(p.stream, '.'); dot > 0 { // a binary log
			n, err := strconv.ParseUint(p.stream[dot+1:], 10, 64)
			p.stream, p.n[0] = p.stream[:dot], n
			return p, err == nil
		}
		return p, true
	}
	domain, rest, ok1 := strings.Cut(tx, "-")
	_, sequence, ok2 := strings.Cut(rest, "-")
	p.n[1], err = strconv.ParseUint(sequence, 10, 64)
	p.stream = "domain " + domain
	return p, ok1 && ok2 && err == nil
}
