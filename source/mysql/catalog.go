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
	transactionEnd func(Coordinates__b) (uint64, error)
}

// answer lets d ask what the log does not tell; heard is called as bytes come.
func (s *Source) answer(ctx context.Context, d *Decoder, onRead func()) {
	d.describe, d.table = s.BinlogColumns, s.CharsetTable
	d.trace = func(h TableHistory) (TableHistory, error) { return s.trace(ctx, d, h, onRead) }
	d.catalog = &catalog{
		exists:         func(t TableName) (bool, error) { return s.TableExists(ctx, t) },
		isLogged:       func(t TableName) (bool, error) { return s.IsLogged(ctx, t) },
		transactionEnd: func(from Coordinates__b) (uint64, error) { return s.TransactionEnd(ctx, from, onRead) },
	}
}

// TableExists returns a privilege error where the server does not reveal the answer to this user.
func (s *Source) TableExists(ctx context.Context, t TableName) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	q, err := s.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	// information_schema comes first because it does not wait for metadata locks.
	name, err := q.QueryValue(ctx, "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Name)
	if err == nil && name == "" {
		_, err = q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t))
	}
	if code := ErrorCode(err); code == 1146 || code == 1049 {
		return false, nil
	}
	return err == nil, err
}

// IsLogged reports whether the table passes the server's binlog filters.
func (s *Source) IsLogged(ctx context.Context, t TableName) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	q, err := s.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	end, err := s.BinlogStatus(ctx, q)
	return (end.doDB == "" || listsDatabase(end.doDB, t.Schema)) && !listsDatabase(end.ignoreDB, t.Schema), err
}

var errNextTransaction = errors.New("the next transaction starts")

func (s *Source) TransactionEnd(ctx context.Context, from Coordinates__b, onRead func()) (uint64, error) {
	q, err := s.Connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = q.Close() }()
	end := from.Offset
	x := &Scanner{At: from, End: Coordinates__b{NextFile(from.File), 0}, OnRead: onRead, OnSlow: func(Coordinates__b) {}, Wants: func(byte) bool { return true }}
	x.OnEvent = func(e Event, _ Coordinates__b) error {
		switch e.Type {
		case EventGTID, EventAnonymousGTID, EventTaggedGTID, EventMariaGTID:
			if end > from.Offset {
				return errNextTransaction
			}
		}
		end = max(end, x.At.Offset)
		return nil
	}
	if err := s.Scan(ctx, q, x); err != nil && !errors.Is(err, errNextTransaction) {
		return 0, err
	}
	return end, nil
}
