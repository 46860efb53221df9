package mysql

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// A server that dies while it writes its log leaves a file that ends inside a transaction, or inside an event. MySQL cuts that off when it
// comes up. MariaDB goes on in another file, and gives what is there to whoever reads the log.

// torn closes a transaction that ends with its file: the server took it back when it came up. Its GTID, if it has one, is given to another.
func (d *Decoder) torn() error {
	if d.promise != nil {
		return fmt.Errorf("transaction %s was read once more and ends with its file", d.promise.began)
	}
	d.log.Warn("a file of the log ends inside a transaction: the server crashed, and took it back. Unless sync_binlog is 1, rows that were committed right before may be missing in its log",
		zap.String("file", d.began.file), zap.Uint64("position", d.began.from), zap.String("fix", "compare the table with Kafka (`outboxd verify`)"))
	d.drop()
	d.tx, d.inside, d.passing, d.ahead, d.collect, d.lost, d.saves = nil, false, false, false, false, nil, d.saves[:0]
	return nil
}

// IsTruncatedBinlog reports whether the server says that a file ends inside an event. The error's number says only that the log can't be read.
func IsTruncatedBinlog(err error) bool {
	return ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG && strings.Contains(err.Error(), "truncated in the middle of event")
}

func truncatedBinlogError(file string, err error) error {
	return fault.Position(fault.CodePositionLost, "rows that were committed right before may be in the table and not in the log: compare first; then "+SetCommand(NextFile(file)+":4")+" goes on in the next file", err,
		"binary log %s ends in the middle of an event: the server crashed while it wrote it", file)
}

// NextFile names the file that follows: the server counts them.
func NextFile(file string) string {
	i := strings.LastIndexByte(file, '.') + 1
	n, _ := strconv.Atoi(file[i:])
	return fmt.Sprintf("%s%0*d", file[:i], len(file)-i, n+1)
}
