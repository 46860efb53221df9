package mysql

import (
	"errors"
	"fmt"
	"slices"
)

// Statement is a statement as it stands in the log, in the character set of its session.
type Statement struct {
	schema, text []byte
	statusVars   []byte // variables of the session
}

// ParseStatement reads a statement event, and the session's database
// (Query_event and Execute_load_query_event in libs/mysql/binlog/event/statement_events.h).
func ParseStatement(e Event, i *Inflater) (s Statement, err error) {
	c := Reader{Data: e.body}
	c.Skip(4 + 4)
	length := int(c.Uint(1))
	c.Skip(2)
	status := int(c.Uint(2))
	if e.Type == EventExecuteLoadQuery {
		c.Skip(4 + 4 + 4 + 1)
	}
	s.statusVars = c.Bytes(status)
	s.schema = c.Bytes(length)
	c.Skip(1)
	if c.Truncated {
		return s, ErrTruncated
	}
	if s.text = c.Data; e.Type != EventQueryCompressed {
		return s, nil
	}
	if s.text, err = i.Decompress(c.Data); err != nil {
		return s, DecodeError{fmt.Errorf("a statement: %w", err)}
	}
	return s, nil
}

// clientCollation finds character_set_client among a statement's status variables; 0: not told. Those that may stand before it are
// few (Query_log_event::write in sql/log_event.cc).
func clientCollation(status []byte) uint64 {
	c := Reader{Data: status}
	for len(c.Data) > 0 {
		switch c.Uint(1) {
		case 0, 3: // flags, AUTO_INCREMENT
			c.Skip(4)
		case 1: // sql_mode
			c.Skip(8)
		case 6: // catalog
			c.Skip(int(c.Uint(1)))
		case 4:
			return c.Uint(2)
		default:
			return 0
		}
	}
	return 0
}

// spelled gives a statement in UTF-8, as names are told. Bytes that are no text, as an INSERT may hold, end it.
func (d *Decoder) spelled(s Statement) (string, error) {
	if !slices.ContainsFunc(s.text, func(b byte) bool { return b >= 0x80 }) {
		return string(s.text), nil
	}
	id := clientCollation(s.statusVars)
	if id == 0 {
		return string(s.text), nil
	}
	c, err := d.collation(id)
	switch {
	case errors.Is(err, ErrUnknown): // a foreign statement stops nothing
		return string(s.text), nil
	case err != nil:
		return "", err
	}
	text, _ := c.AppendUTF8(nil, s.text)
	return string(text), nil
}
