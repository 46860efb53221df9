package mysql

import (
	"context"
	"errors"
	"fmt"
)

// catalog is what a decoder queries the server for, apart from columns and character sets.
type catalog struct {
	exists   func(TableName) (bool, error)
	isLogged func(TableName) (bool, error)
	// transactionEnd returns the offset after the transaction that starts at a position.
	transactionEnd func(logPlace) (uint64, error)
}

// answer lets d ask what the log does not tell; heard is called as bytes come.
func (s *Source) answer(ctx context.Context, d *decoder, heard func()) {
	d.describe, d.table = s.describeNow, s.charsetTable
	d.trace = func(h tableHistory) (tableHistory, error) { return s.trace(ctx, d, h, heard) }
	d.catalog = &catalog{
		exists:         func(t TableName) (bool, error) { return s.tableExists(ctx, t) },
		isLogged:       func(t TableName) (bool, error) { return s.isLogged(ctx, t) },
		transactionEnd: func(from logPlace) (uint64, error) { return s.transactionEnd(ctx, from, heard) },
	}
}

// tableExists returns a privilege error where the server does not reveal the answer to this user.
func (s *Source) tableExists(ctx context.Context, t TableName) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	q, err := s.connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.close()
	// information_schema comes first because it does not wait for metadata locks.
	name, err := q.value(ctx, "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Name)
	if err == nil && name == "" {
		_, err = q.query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t))
	}
	if code := errorCode(err); code == 1146 || code == 1049 {
		return false, nil
	}
	return err == nil, err
}

// isLogged reports whether the table passes the server's binlog filters.
func (s *Source) isLogged(ctx context.Context, t TableName) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	q, err := s.connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.close()
	end, err := s.status(ctx, q)
	return (end.only == "" || listed(end.only, t.Schema)) && !listed(end.never, t.Schema), err
}

var errNextTransaction = errors.New("the next transaction starts")

func (s *Source) transactionEnd(ctx context.Context, from logPlace, heard func()) (uint64, error) {
	q, err := s.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = q.Close() }()
	end := from.pos
	x := &skimmer{at: from, end: logPlace{nextFile(from.file), 0}, heard: heard, slow: func(logPlace) {}, wants: func(byte) bool { return true }}
	x.event = func(e event, _ logPlace) error {
		switch e.kind {
		case eventGTID, eventAnonymousGTID, eventTaggedGTID, eventMariaGTID:
			if end > from.pos {
				return errNextTransaction
			}
		}
		end = max(end, x.at.pos)
		return nil
	}
	if err := s.skim(ctx, q, x); err != nil && !errors.Is(err, errNextTransaction) {
		return 0, err
	}
	return end, nil
}
