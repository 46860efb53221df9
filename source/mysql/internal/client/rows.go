package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// RowHandler receives one row as text, with nil for NULL. The row is valid only during the call.
type RowHandler = func(columns []ResultColumn, row [][]byte) error

// QueryRows runs a query and streams its rows to handle. It reads the protocol itself, because the library parses
// numbers and loses digits. If handle fails, the remaining rows are discarded so that the session stays usable, and
// its error is returned.
func (q *Session) QueryRows(ctx context.Context, query string, handle RowHandler) error {
	q.useUp() // the query may have an operator's SQL, which can do anything to a session
	return q.interruptible(ctx, func() error { return q.readRows(query, handle) })
}

// QuerySorted is QueryRows for a query that may sort whole rows. MySQL needs several rows, with their JSON columns, to
// fit in its sort buffer, and otherwise fails before it returns any. QuerySorted then enlarges the buffer and retries.
func (q *Session) QuerySorted(ctx context.Context, query string, handle RowHandler) error {
	const enlarge = "SET sort_buffer_size = CAST(GREATEST(@@sort_buffer_size, %d) AS UNSIGNED)"
	err := q.QueryRows(ctx, query, handle)
	for _, size := range [...]int{16 << 20, 256 << 20} {
		if ErrorCode(err) != mysql.ER_OUT_OF_SORTMEMORY {
			break
		}
		if _, err := q.Query(ctx, fmt.Sprintf(enlarge, size)); err != nil {
			return err
		}
		err = q.QueryRows(ctx, query, handle)
	}
	return err
}

// readRows sends a query and reads its result set, which has one packet for each row.
func (q *Session) readRows(query string, handle RowHandler) error {
	if err := q.sendQuery(query); err != nil {
		return fmt.Errorf("send a query: %w", err)
	}
	columns, buf, err := q.readColumns()
	if err != nil {
		return err
	}

	row := make([][]byte, len(columns))
	var handlerErr error
	for {
		buf, err = q.ReadPacketReuseMem(buf[:0])
		if err != nil {
			return fmt.Errorf("read a row: %w", err)
		}
		switch {
		case len(buf) == 0:
			return binlog.ErrTruncated
		case buf[0] == mysql.ERR_HEADER:
			return q.HandleErrorPacket(buf)
		case buf[0] == mysql.EOF_HEADER && len(buf) < binlog.MaxPacketSize:
			// This is the end. A row begins with the same byte only if its first value has 16 MiB or more.
			return handlerErr
		case handlerErr != nil: // discard the remaining rows
			continue
		}

		values := binlog.Reader{Data: buf}
		for i := range row {
			row[i] = values.NullableString()
		}
		if values.Truncated || len(values.Data) > 0 {
			return binlog.ErrTruncated
		}
		handlerErr = handle(columns, row)
	}
}

func (q *Session) sendQuery(query string) error {
	b := make([]byte, packetHeaderSize, len(query)+8)
	b = append(b, mysql.COM_QUERY)
	if strings.Contains(q.CapabilityString(), "CLIENT_QUERY_ATTRIBUTES") {
		b = append(b, 0, 1) // no parameters, in one parameter set
	}
	q.ResetSequence()
	return q.WritePacket(append(b, query...))
}

// readColumns reads the header of a result set: a packet with the number of columns, and then one for each column.
// It also returns its buffer for reuse.
func (q *Session) readColumns() (columns []ResultColumn, buf []byte, err error) {
	buf, err = q.ReadPacket()
	if err != nil {
		return nil, nil, fmt.Errorf("read a result header: %w", err)
	}
	switch {
	case len(buf) == 0:
		return nil, nil, binlog.ErrTruncated
	case buf[0] == mysql.ERR_HEADER:
		return nil, nil, q.HandleErrorPacket(buf)
	case buf[0] == mysql.OK_HEADER:
		return nil, nil, errors.New("read a result header: the statement returned no result set")
	}

	count := binlog.Reader{Data: buf}
	columns = make([]ResultColumn, count.LengthEncoded())
	for i := range columns {
		buf, err = q.ReadPacketReuseMem(buf[:0])
		if err != nil {
			return nil, nil, fmt.Errorf("read a result header: %w", err)
		}
		definition := binlog.Reader{Data: buf}
		for range 6 { // catalog, schema, table and column, with their aliases
			definition.NullableString()
		}
		definition.LengthEncoded() // length of the fixed fields
		columns[i].charset = uint16(definition.Uint(2))
		definition.Skip(4) // the column's maximum length
		columns[i].kind = byte(definition.Uint(1))
		columns[i].flags = uint16(definition.Uint(2))
		if definition.Truncated {
			return nil, nil, binlog.ErrTruncated
		}
	}

	if !strings.Contains(q.CapabilityString(), "CLIENT_DEPRECATE_EOF") { // an EOF packet then ends the header
		buf, err = q.ReadPacketReuseMem(buf[:0])
	}
	return columns, buf, err
}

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
			return "", fmt.Errorf("a value is longer than the %d bytes that the server is guaranteed to sort by", maxSortableBytes)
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
