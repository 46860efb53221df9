package histories

import (
	"context"
	"database/sql"
	"fmt"
)

// session is one connection to the database. A statement that fails ends the history.
type session struct {
	history *history
	conn    *sql.Conn
	nextID  map[*connector]int // in the block of pooled ids that it has reserved for each table
}

func (s *server) connect(h *history) *session {
	conn, err := s.db.SQL().Conn(h.t.Context())
	h.must(err)
	return &session{history: h, conn: conn, nextID: make(map[*connector]int)}
}

func (s *session) close() { _ = s.conn.Close() }

func (s *session) try(statement string) (sql.Result, error) {
	ctx, cancel := context.WithTimeout(s.history.t.Context(), patience)
	defer cancel()
	result, err := s.conn.ExecContext(ctx, statement)
	if err != nil {
		return nil, fmt.Errorf("%.200s: %w", statement, err)
	}
	return result, nil
}

func (s *session) exec(statements ...string) {
	for _, statement := range statements {
		_, err := s.try(statement)
		s.history.must(err)
	}
}

// rows returns the result of a query as text.
func (s *session) rows(query string) [][]string {
	all, err := s.query(query)
	if err != nil {
		s.history.must(fmt.Errorf("%.200s: %w", query, err))
	}
	return all
}

func (s *session) query(query string) (all [][]string, err error) {
	ctx, cancel := context.WithTimeout(s.history.t.Context(), patience)
	defer cancel()
	rows, err := s.conn.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	for rows.Next() {
		row, targets := make([]string, len(names)), make([]any, len(names))
		for i := range row {
			targets[i] = &row[i]
		}
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		all = append(all, row)
	}
	return all, rows.Err()
}

func (s *session) column(query string) (values []string) {
	for _, row := range s.rows(query) {
		values = append(values, row[0])
	}
	return values
}
