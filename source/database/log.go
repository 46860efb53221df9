package database

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/source"
)

// LogReader reads the log without disturbing an active reader. With Positions, it shows which rows a connector has yet to
// publish.
type LogReader interface {
	// LogEnd returns a token for the place where the log ends now. Every row that a query has returned is before it.
	LogEnd(ctx context.Context) (string, error)
	// HasPassed reports whether a position is at or after a result of LogEnd.
	HasPassed(at source.Position, logEnd string) (bool, error)
	// ScanLog reads the log as a stream opened at from would, and calls take with the rows, in order. It reads at least
	// up to logEnd. Snapshot rows are not included. It confirms nothing, and does not wait for new transactions. take may
	// keep the rows. If the log cannot be read, the error is the one that a stream would return.
	ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error
}

// ErrAdvanced is returned by LogReader.ScanLog if an active instance has confirmed a later position in the meantime.
var ErrAdvanced = errors.New("the connector has advanced past that position")
