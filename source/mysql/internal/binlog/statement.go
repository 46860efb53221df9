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
func (s Statement) ClientCollation() uint64 { return s.session().clientCollation }

// ServerCollation returns the ID of the session's collation_server, or 0.
func (s Statement) ServerCollation() uint64 { return s.session().serverCollation }

// HasStandardEscapes reports whether the session's sql_mode made a backslash an escape within both kinds of quotes.
func (s Statement) HasStandardEscapes() bool {
	const ansiQuotes, noBackslashEscapes = 1 << 2, 1 << 20
	return s.session().sqlMode&(ansiQuotes|noBackslashEscapes) == 0
}

type sessionSettings struct{ sqlMode, clientCollation, serverCollation uint64 }

// session reads the first status variables. Only a few can precede the character set (Query_log_event::write in sql/log_event.cc).
func (s Statement) session() (settings sessionSettings) {
	r := Reader{Data: s.statusVars}
	for len(r.Data) > 0 {
		switch r.Uint(1) {
		case 0, 3: // flags, AUTO_INCREMENT
			r.Skip(4)
		case 1:
			settings.sqlMode = r.Uint(8)
		case 6: // catalog
			r.Skip(int(r.Uint(1)))
		case 131: // MariaDB's character_set_collations
			r.Skip(4 * int(r.Uint(1)))
		case 4:
			settings.clientCollation = r.Uint(2)
			r.Skip(2) // collation_connection
			settings.serverCollation = r.Uint(2)
			return settings
		default:
			return settings
		}
	}
	return settings
}
