package binlog

import "fmt"

// Statement is a statement as it stands in the log, in the character set of its session.
type Statement struct {
	Schema, Text []byte
	statusVars   []byte // variables of the session
}

// ParseStatement reads a statement event, and the session's database
// (Query_event and Execute_load_query_event in libs/mysql/binlog/event/statement_events.h).
func ParseStatement(e Event, i *Inflater) (s Statement, err error) {
	c := Reader{Data: e.Body}
	c.Skip(4 + 4)
	length := int(c.Uint(1))
	c.Skip(2)
	status := int(c.Uint(2))
	if e.Type == EventExecuteLoadQuery {
		c.Skip(4 + 4 + 4 + 1)
	}
	s.statusVars = c.Bytes(status)
	s.Schema = c.Bytes(length)
	c.Skip(1)
	if c.Truncated {
		return s, ErrTruncated
	}
	if s.Text = c.Data; e.Type != EventQueryCompressed {
		return s, nil
	}
	if s.Text, err = i.Decompress(c.Data); err != nil {
		return s, decodeError{fmt.Errorf("a statement: %w", err)}
	}
	return s, nil
}

// clientCollation finds character_set_client among a statement's status variables; 0: not told. Those that may stand before it are
// few (Query_log_event::write in sql/log_event.cc).
func (s Statement) ClientCollation() uint64 {
	c := Reader{Data: s.statusVars}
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
