package binlog

import (
	"bytes"
	"fmt"
)

// Statement is a logged SQL statement and its session's default database. Text is in the session's character set.
type Statement struct {
	Schema, Text []byte
	statusVars   []byte
}

// ParseStatement parses a Query_event or Execute_load_query_event (libs/mysql/binlog/event/statement_events.h).
func ParseStatement(e *Event, i *Inflater) (s Statement, err error) {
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
	s.Text = r.Data
	if e.Type != EventQueryCompressed {
		return s, nil
	}
	s.Text, err = i.Decompress(r.Data)
	if err != nil {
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

// HasDDLXID reports whether MySQL logged the statement as an atomic change of its data dictionary. A CREATE TABLE IF NOT
// EXISTS that did nothing is logged without that status variable.
func (s Statement) HasDDLXID() bool {
	const invoker, databases, tooManyDatabases, ddlXID = 11, 12, 254, 17
	fixedSizes := map[uint64]int{0: 4, 1: 8, 3: 4, 4: 6, 7: 2, 8: 2, 9: 8, 10: 4, 13: 3, 16: 1}
	r := Reader{Data: s.statusVars}
	for len(r.Data) > 0 && !r.Truncated {
		switch code := r.Uint(1); {
		case fixedSizes[code] > 0:
			r.Skip(fixedSizes[code])
		case code == 5, code == 6: // time zone, catalog
			r.Skip(int(r.Uint(1)))
		case code == invoker:
			r.Skip(int(r.Uint(1)))
			r.Skip(int(r.Uint(1)))
		case code == databases:
			for n := r.Uint(1); n > 0 && n != tooManyDatabases; n-- {
				r.Skip(bytes.IndexByte(r.Data, 0) + 1)
			}
		default:
			return code == ddlXID
		}
	}
	return false
}
