package recovery

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Source is the database.Source through which a recovery publishes the missing events with an ordinary pipeline.Engine.
// By then the recovery has compared the rows with Kafka, and its Plan says which of them to publish.
//
// The engine starts from a saved Intent. The batches have Intents as their positions too, except for the last. That one
// has the database position at which `outboxd run` continues.
type Source struct {
	DB      database.Database
	Lease   database.Lease // held by the caller
	Plan    *Plan
	Columns database.ColumnsFunc
	// Route converts rows to messages. It must not be the engine's own router, which runs concurrently.
	Route func([]source.Row, []sink.Message) ([]sink.Message, error)
	// Selects reports whether a row is an event. If it is nil, every row is.
	Selects func(*source.Row) bool

	// ReadTables is false if the tables are known to have nothing to publish.
	ReadTables bool
	// Replaced means that none of the old log is left, as when the slot must be replaced. The new log then starts after
	// the rows were compared. A row that is in neither the Plan nor the new log was committed in between, and is
	// published from its table.
	Replaced bool
	// LastTx is the last transaction of the log that the Plan covers, or "" if the log had no rows.
	LastTx string

	addColumns func(context.Context, []source.Row) error // as for pipeline.Config.AddColumns; may be nil

	// aheadSent makes this the source of the rows that go Ahead, and of no others. It is called after the last of them.
	aheadSent func()

	required int64 // the stream fails if Planned ends up below this

	// These are set if the comparison has skimmed rows, which the Plan then lacks.
	skim database.Skimmer // selects at least the rows to publish from the tables
	late evidence.RowIDs  // with Replaced, the result of findLateRows

	startedAt time.Time    // serves as the commit time of the rows from the tables
	planned   atomic.Int64 // see Planned
}

// Planned returns how many of the rows that the Plan has this source publish from the tables were found there.
func (s *Source) Planned() int64 { return s.planned.Load() }

// tableAction returns the Action of the rows that the source publishes from the tables.
func (s *Source) tableAction() Action {
	if s.aheadSent != nil {
		return Ahead
	}
	return FromTable
}

// Acquire returns the caller's lease. It never acquires a new one: once the lease is lost, another instance may have
// published, so the Plan may be out of date.
func (s *Source) Acquire(context.Context, func(string)) (database.Lease, error) {
	if !s.Lease.Valid() {
		return nil, Interrupted(checkpoint.LeaseLost(s.Lease))
	}
	return borrowedLease{s.Lease}, nil
}

// Interrupted returns the fault for an attempt that cannot continue but can be repeated.
func Interrupted(cause error) error {
	return fault.New(fault.CodeUnfinished, fault.ExitFailure, cause, "the recovery was interrupted", rowsAreSafe, continueWith("outboxd recover"))
}

func continueWith(command string) fault.Advice {
	return fault.Run("To continue without duplicates, run:", command)
}

// borrowedLease is a lease that the engine cannot release, because the recovery still needs it afterwards.
type borrowedLease struct{ database.Lease }

func (borrowedLease) Release(context.Context) error { return nil }

// Begin fails, because the engine calls it only if the Intent has been deleted.
func (s *Source) Begin(context.Context, database.First) (source.Position, error) {
	return "", Interrupted(errors.New("the checkpoint was deleted"))
}

// Open returns the stream for the next stage of the recovery. The first yields the rows of the tables, and ends with
// database.ErrReopen, so that the engine calls Open again. The second yields the rows of the log, if there are any, and
// the position that ends the recovery.
func (s *Source) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	if from.Kind() != source.RecoveryKind { // the recovery is over
		return &finalStream{}, nil
	}
	intent, err := ParseIntent(from)
	switch {
	case err != nil:
		return nil, err
	case s.ReadTables && !intent.tablesDone:
		return s.openTables(intent), nil
	case s.aheadSent != nil:
		s.aheadSent()
		return &finalStream{}, nil
	case s.LastTx == "": // there is nothing to publish from the log
		return &finalStream{end: intent.Start}, nil
	}
	log, err := s.DB.Open(ctx, intent.Start)
	if err != nil {
		return nil, err
	}
	return &logStream{log: log, at: intent, plan: s.Plan, ids: idReader{source: s}, lastTx: s.LastTx}, nil
}

// idReader extracts the table name and the id of rows. It caches what it needs of the previous row's table.
type idReader struct {
	source *Source
	table  *source.Table
	name   string
	column int // index of the id column, or -1 if the table has none
}

func (r *idReader) hasIDColumn() bool { return r.column >= 0 }

// setTable sets name and column for a table.
func (r *idReader) setTable(t *source.Table) error {
	if t == r.table {
		return nil
	}
	id, _, err := r.source.Columns(t)
	if err != nil {
		return err
	}
	r.table = t
	r.name = t.String()
	r.column = t.Column(id)
	return nil
}

func (r *idReader) read(row *source.Row) (table string, id []byte, err error) {
	if err := r.setTable(row.Table); err != nil {
		return "", nil, err
	}
	if r.hasIDColumn() {
		return r.name, row.Values[r.column].Data, nil
	}

	// Without an id column, the event id identifies the row. A row that the router rejects has one too, and the engine
	// deals with the rejection when it routes the row itself.
	messages, err := r.source.Route([]source.Row{*row}, nil)
	if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
		return r.name, refusal.ID, nil
	}
	if err != nil {
		return "", nil, err
	}
	return r.name, messages[0].ID, nil
}
