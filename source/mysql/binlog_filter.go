package mysql

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// requireLogged returns a fault if the server's binlog filters exclude a table that is configured by name.
func (s *streamer) requireLogged(ctx context.Context) error {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	return q.RequireLogged(ctx, s.tables.Named...)
}

// requireLoggedSince returns a fault if the server's binlog filters exclude a table, or have done so since a position.
//
// The binlog of a server that was restarted with binlog_do_db or binlog_ignore_db looks complete. So the instance that
// finds such a filter marks the checkpoint's position, and the mark stops publishing after the filter is corrected.
func (v *validator) requireLoggedSince(ctx context.Context, q *client.Session, at position.Position) error {
	listed := v.Tables.Listed(at)
	err := q.RequireLogged(ctx, slices.Concat(listed, v.Tables.Named)...)
	switch {
	case fault.Is(err, fault.CodeServerSetting):
		if q.RequireLogged(ctx, listed...) == nil { // only a table that is being added is excluded
			return err
		}
		return &capability.LogGapError{Err: err, Mark: markFiltered}
	case err != nil && !fault.Is(err, fault.CodeGrantMissing): // a command that only reads may lack the privilege
		return err
	case at.Filtered:
		const fix = "Run `outboxd recover`, which publishes those rows from the table."
		return fault.Position(fault.CodePublicationLost, fix, nil,
			"the binlog lacks the rows that were written while binlog_do_db or binlog_ignore_db excluded them")
	}
	return nil
}

// markFiltered sets Position.Filtered in a position that has been validated.
func markFiltered(pos source.Position) source.Position {
	if pair, adding := snapshot.ParsePair(pos); adding {
		pair.Known = markFiltered(pair.Known)
		return pair.Position()
	}
	at, err := position.Parse(pos)
	if err != nil {
		return pos
	}
	at.Filtered = true
	return at.Encode()
}
