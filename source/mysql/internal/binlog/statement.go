package binlog

import "fmt"

// Statement is a logged SQL statement and its session's default database. Text is in the session's character set.
type Statement struct {
	Schema, Text []byte
	statusVars   []byte
}

// ParseStatement parses a Query_event or Execute_load_query_event (libs/mysql/binlog/event/statement_events.h).
func ParseStatement(e Event, i *Inflater) (s Statement, err error) {
	r := Reader{Data: e.Body}
	r.Skip(4 + 4)
	length := int(r.Uint(1))
	r.Skip(2)
	status := int(r.Uint(2))
	if e.Type == EventExecuteLoadQuery {
		r.Skip(4 + 4 + 4 + 1)
	}
	s.statusVars = r.Bytes(status)
	s.Schema = r.Bytes(length)
	r.Skip(1)
	if r.Truncated {
		return s, ErrTruncated
	}
	if s.Text = r.Data; e.Type != EventQueryCompressed {
		return s, nil
	}
	if s.Text, err = i.Decompress(r.Data); err != nil {
		return s, decodeError{fmt.Errorf("decompress a statement: %w", err)}
	}
	return s, nil
}

// ClientCollation returns the collation ID of the session's character_set_client, or 0.
func (s Statement) ClientCollation() uint64 {
	_, collation := s.session()
	return collation
}

// HasStandardEscapes reports whether the session's sql_mode made a backslash an escape within both kinds of quotes.
func (s Statement) HasStandardEscapes() bool {
	const ansiQuotes, noBackslashEscapes = 1 << 2, 1 << 20
	mode, _ := s.session()
	return mode&(ansiQuotes|noBackslashEscapes) == 0
}

// session reads the first status variables. Only a few can precede the character set (Query_log_event::write in sql/log_event.cc).
func (s Statement) session() (sqlMode, collation uint64) {
	r := Reader{Data: s.statusVars}
	for len(r.Data) > 0 {
		switch r.Uint(1) {
		case 0, 3: // flags, AUTO_INCREMENT
			r.Skip(4)
		case 1:
			sqlMode = r.Uint(8)
		case 6: // catalog
			r.Skip(int(r.Uint(1)))
		case 131: // MariaDB's character_set_collations
			r.Skip(4 * int(r.Uint(1)))
		case 4:
			return sqlMode, r.Uint(2)
		default:
			return sqlMode, 0
		}
	}
	return sqlMode, 0
}
