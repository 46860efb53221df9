package mysql

import (
	"errors"
	"fmt"
	"slices"
)

// written is a statement as it stands in the log, in the character set of its session.
type written struct {
	schema, text []byte
	status       []byte // variables of the session
}

// statementOf reads a statement event, and the session's database
// (Query_event and Execute_load_query_event in libs/mysql/binlog/event/statement_events.h).
func statementOf(e event, i *inflater) (s written, err error) {
	c := cutter{b: e.body}
	c.skip(4 + 4)
	length := int(c.fixed(1))
	c.skip(2)
	status := int(c.fixed(2))
	if e.kind == eventExecuteLoadQuery {
		c.skip(4 + 4 + 4 + 1)
	}
	s.status = c.bytes(status)
	s.schema = c.bytes(length)
	c.skip(1)
	if c.short {
		return s, errShort
	}
	if s.text = c.b; e.kind != eventQueryCompressed {
		return s, nil
	}
	if s.text, err = i.decompress(c.b); err != nil {
		return s, decodeError{fmt.Errorf("a statement: %w", err)}
	}
	return s, nil
}

// clientCollation finds character_set_client among a statement's status variables; 0: not told. Those that may stand before it are
// few (Query_log_event::write in sql/log_event.cc).
func clientCollation(status []byte) uint64 {
	c := cutter{b: status}
	for len(c.b) > 0 {
		switch c.fixed(1) {
		case 0, 3: // flags, AUTO_INCREMENT
			c.skip(4)
		case 1: // sql_mode
			c.skip(8)
		case 6: // catalog
			c.skip(int(c.fixed(1)))
		case 4:
			return c.fixed(2)
		default:
			return 0
		}
	}
	return 0
}

// spelled gives a statement in UTF-8, as names are told. Bytes that are no text, as an INSERT may hold, end it.
func (d *decoder) spelled(s written) (string, error) {
	if !slices.ContainsFunc(s.text, func(b byte) bool { return b >= 0x80 }) {
		return string(s.text), nil
	}
	id := clientCollation(s.status)
	if id == 0 {
		return string(s.text), nil
	}
	c, err := d.collation(id)
	switch {
	case errors.Is(err, errNotKnown): // a foreign statement stops nothing
		return string(s.text), nil
	case err != nil:
		return "", err
	}
	text, _ := c.append(nil, s.text)
	return string(text), nil
}
