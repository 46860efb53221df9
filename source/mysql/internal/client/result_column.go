package client

import (
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

const binaryCharset = 63 // the collation ID of a binary string

// ResultColumn describes a column of a result set.
type ResultColumn struct {
	charset uint16
	kind    byte
	flags   uint16
}

// Literal converts a value of the column to an SQL literal that compares exactly, so that a snapshot can continue after
// the row with that sort key. It fails for a value that could compare otherwise than it sorts. Numbers stay unquoted,
// because the server compares a number with a string as doubles.
func (c ResultColumn) Literal(v []byte) (string, error) {
	switch c.kind {
	case binlog.TypeTiny, binlog.TypeShort, binlog.TypeInt24, binlog.TypeLong, binlog.TypeLongLong, binlog.TypeYear,
		binlog.TypeNewDecimal, mysql.MYSQL_TYPE_DECIMAL, binlog.TypeDouble:
		return string(v), nil
	case binlog.TypeJSON:
		return "CAST(" + sqltext.QuoteString(v) + " AS JSON)", nil
	case binlog.TypeDate, binlog.TypeDatetime, binlog.TypeTimestamp, binlog.TypeTime:
		return sqltext.QuoteString(v), nil
	case binlog.TypeVarchar, binlog.TypeVarString, binlog.TypeString,
		binlog.TypeTinyBlob, binlog.TypeMediumBlob, binlog.TypeLongBlob, binlog.TypeBlob:
		switch {
		case c.flags&(mysql.ENUM_FLAG|mysql.SET_FLAG) != 0:
			return "", errors.New("it is an ENUM or SET, which is sorted by number but compared by label: append + 0 to the expression")
		case len(v) > maxSortableBytes:
			return "", fmt.Errorf("a value is longer than the %d bytes that the server is guaranteed to sort by",
				maxSortableBytes)
		case c.charset == binaryCharset:
			return fmt.Sprintf("x'%x'", v), nil
		}
		return sqltext.QuoteString(v), nil
	case binlog.TypeFloat:
		return "", errors.New("it is a FLOAT, whose text is rounded: cast it to DECIMAL")
	}
	return "", fmt.Errorf("values of type %d cannot be used as a sort key", c.kind)
}

// MaxSortLength is the max_sort_length of a snapshot's session. A sort compares only that many bytes of a string's
// collation weights, which are at most eight times as long as the string.
const (
	MaxSortLength    = 8 << 10
	maxSortableBytes = MaxSortLength / 8
)
