package snapshot

import (
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Limits of one slice passed to ListBuffer.Emit.
const (
	listRows  = 1000
	listBytes = 1 << 20
)

// ListBuffer collects one table's query results for source.Lister.
type ListBuffer struct {
	Table  *source.Table
	Decode Decoder
	Emit   func([]source.Listed) error

	rows  []source.Listed
	bytes int
}

// Add appends row, after setting its table and copying its values from columns, where nil means NULL.
func (l *ListBuffer) Add(columns [][]byte, row source.Listed) (err error) {
	row.Table, row.Values = l.Table, make([]source.Value, len(columns))
	for i, v := range columns {
		l.bytes += len(v)
		if v == nil {
			row.Values[i].State = source.Null
		} else if row.Values[i], err = l.Decode.value(l.Table, i, append(make([]byte, 0, len(v)), v...)); err != nil {
			return err
		}
	}
	l.rows = append(l.rows, row)
	if len(l.rows) < listRows && l.bytes < listBytes {
		return nil
	}
	return l.Flush()
}

// Flush emits the buffered rows, if any.
func (l *ListBuffer) Flush() error {
	rows := l.rows
	l.rows, l.bytes = nil, 0
	if len(rows) == 0 {
		return nil
	}
	return l.Emit(rows)
}

// ParseMicros parses microseconds since the Unix epoch. NULL yields the zero time.
func (l *ListBuffer) ParseMicros(text []byte) (time.Time, error) {
	if text == nil {
		return time.Time{}, nil
	}
	us, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("table %s: parse a row's time: %w", l.Table, err)
	}
	return time.UnixMicro(us).UTC(), nil
}
