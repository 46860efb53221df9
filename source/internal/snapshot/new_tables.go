package snapshot

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
)

// This file has what both sources need when tables are added to OUTBOXD_TABLES of a connector that has a checkpoint.
// The known tables keep streaming while the added ones get a start position, and perhaps a snapshot.

// Log messages for changes to OUTBOXD_TABLES. Each source adds its own fields.
const (
	MsgAddingTables = "adding new tables while the others keep streaming"
	MsgTablesAdded  = "found the start position of the new tables"
	MsgTableRemoved = "a table was removed from OUTBOXD_TABLES: its rows are no longer published, and it counts as a new table if it is added again"
)

// ChooseStart decides how added tables start, given OUTBOXD_START. firstNonEmpty returns the name of an added table
// that has rows, or "". chooseOrders determines the sort orders that a snapshot of the added tables needs.
//
//	configured     the added tables     result
//	now            any                  StartNow
//	snapshot       any                  StartSnapshot
//	auto, resume   have rows            a fault, because the operator must decide what becomes of the rows
//	auto, resume   empty, with orders   StartSnapshot
//	auto, resume   empty, without       StartAuto, which requires them to stay empty until they start
//
// Empty tables get a snapshot because rows may be inserted between this check and their start position. The setting
// resume concerns only a connector without a checkpoint, so here it is treated like auto.
func ChooseStart(
	configured source.Start,
	firstNonEmpty func() (string, error),
	chooseOrders func() error,
) (source.Start, error) {
	switch configured {
	case source.StartNow:
		return source.StartNow, nil
	case source.StartSnapshot:
		return source.StartSnapshot, chooseOrders()
	case source.StartAuto, source.StartResume: // decided below
	}

	table, err := firstNonEmpty()
	if err != nil {
		return "", err
	}
	if table != "" {
		return "", fault.Config(fault.CodeStartChoice,
			"set OUTBOXD_START=snapshot to publish the existing rows first, or OUTBOXD_START=now to skip them; either applies only to the new tables. "+
				"Or remove the table from OUTBOXD_TABLES", nil,
			"table %s is new in OUTBOXD_TABLES and already has rows", table)
	}

	err = chooseOrders()
	if fault.As(err) != nil {
		return source.StartAuto, nil //nolint:nilerr // the fault says that there is no usable order
	}
	return source.StartSnapshot, err
}

// DescribeFirstStart is what `outboxd check` says of tables that suit source.StartAuto or source.StartSnapshot.
func DescribeFirstStart(mode source.Start) string {
	if mode == source.StartSnapshot {
		return "the existing rows can be published in order"
	}
	return "the tables are empty, so OUTBOXD_START need not be set"
}

// DescribeAdded is what `outboxd check` says of tables that can be added.
func DescribeAdded[T ~tenant.Name](tables []T) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = tenant.Format(tenant.Name(t))
	}
	return "the next start adds " + tenant.Some(names)
}

// AtOrAfter reports whether log position a is at or after b.
type AtOrAfter func(a, b source.Position) bool

// Boundary finds the log position at which added tables start. It may block for a long time, because a server can wait
// for open transactions to end.
//
// It also returns the snapshot: a stream of the rows that the tables hold at that position, whose last batch has
// CaughtUp set. The stream is nil if there are no such rows to publish.
type Boundary func(ctx context.Context) (source.Position, source.Stream, error)

const boundaryRetryInterval = 10 * time.Second

// RetryBoundary retries find while its error is retryable. The known tables keep streaming meanwhile.
func RetryBoundary(find Boundary, retryable func(error) bool, logger *zap.Logger) Boundary {
	return func(ctx context.Context) (source.Position, source.Stream, error) {
		for {
			pos, rows, err := find(ctx)
			if err == nil {
				return pos, rows, nil
			}
			if ctx.Err() != nil || !retryable(err) {
				return pos, rows, err
			}
			logger.Warn("cannot add the new tables yet; the others keep streaming; will retry", zap.Error(err))
			if err := retry.Sleep(ctx, boundaryRetryInterval); err != nil {
				return "", nil, context.Cause(ctx)
			}
		}
	}
}

// whileAdding prepares a batch for a stream that is still adding tables. It applies f to every position in b. It also
// clears CaughtUp, which would claim that nothing is left to read, while rows of the added tables still wait in the
// log.
func whileAdding(b source.Batch, f func(source.Position) source.Position) source.Batch {
	b.CaughtUp = false
	return b.MapPositions(f)
}
