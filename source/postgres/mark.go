package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Mark implements source.Lister. It is the end of the inserted WAL, because an asynchronous commit is visible before
// it is flushed.
func (s *Source) Mark(ctx context.Context) (string, error) {
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer db.Close()
	lsn, err := db.InsertLSN(ctx)
	if err != nil {
		return "", err
	}
	return lsn.String(), nil
}

// Passed implements source.Lister.
func (s *Source) Passed(at source.Position, mark string) (bool, error) {
	if err := at.Unfinished(); err != nil {
		return false, err
	}
	if _, addingTables := snapshot.ParsePair(at); addingTables {
		return false, nil
	}
	pos, err := position.Parse(at)
	if err != nil {
		return false, err
	}
	lsn, err := parseMark(mark)
	return err == nil && pos.Snapshot == nil && pos.LSN >= lsn, err
}

func parseMark(mark string) (pglogrepl.LSN, error) {
	lsn, err := pglogrepl.ParseLSN(mark)
	if err != nil {
		return 0, fmt.Errorf("parse the mark: %w", err)
	}
	return lsn, nil
}
