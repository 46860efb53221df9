package database

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/sortkey"
	"github.com/outboxd/outboxd/source/tenant"
)

// Source has the capabilities of a built-in source. A field is nil only where its comment says so.
type Capabilities struct {
	// Init completes the source's construction with what its public configuration has no field for. Only package wiring
	// calls it. account replaces the configured user and password with ones that can be rotated. The sources that are
	// given one session borrow it for their brief reads. It may be nil.
	Init func(account *login.Account, session *login.Kept, o StreamOptions)

	// Capture knows which tables a position captures.
	Capture Capture
	// Tenants is nil if OUTBOXD_TABLES has no pattern.
	Tenants tenant.Source
	// Ownership tells this connector from another one with the same name.
	Ownership Ownership
	// HeldLabels compares the settings of two instances of this connector.
	HeldLabels HeldLabels
	// SortKeys describes the order of the source's listings.
	SortKeys *sortkey.Keys
	// ListSkimming lets a recovery count old rows instead of listing them.
	ListSkimming ListSkimming
	// ListFirst lets a forecast find out whether the tables are small.
	ListFirst ListFirst
	// EstimateRows lets it tell how long a recovery would take.
	EstimateRows EstimateRows
	// Reread lets a running instance notice updates that its log does not show.
	Reread Reread
	// HiddenUpdates is nil on MySQL, whose binlog has every update.
	HiddenUpdates HiddenUpdates
	// SampleRows lets the checks before a first start try more rows than the newest.
	SampleRows SampleRows
	// PlanRestart is Restarter.PlanRestart, with the publication's repairs told apart.
	PlanRestart func(ctx context.Context, lost source.Position, useLog bool) (RestartPlan, error)
	// SpaceFix says what to do if err means that the server lacked temporary space. Otherwise it returns "".
	SpaceFix func(err error) string
	// IDCounters lets a recovery find out whether new rows would get the ids of published ones.
	IDCounters ReadIDCounters
	// CounterMayBeReset reports whether DDL before a position may have set a table's id counter back, and no row has
	// followed. It does no I/O, and is nil on Postgres, which restarts ids only on request.
	CounterMayBeReset func(source.Position, *source.Table) bool
	// ServerChanged reports whether the source's last validation has reached another server than the one on which a
	// position was saved, as after a failover. It does no I/O, and is false if the position does not tell.
	ServerChanged func(at source.Position) bool
	// SnapshotLoss describes the rows that an unfinished snapshot at a position had yet to publish, and that the tables
	// no longer have. It returns "" if there are none. The tables must have been listed.
	SnapshotLoss func(ctx context.Context, at source.Position) (string, error)

	// CountLargeObjects returns how many of the numbers identify a large object. It needs no privilege, and is nil on
	// MySQL.
	CountLargeObjects func(ctx context.Context, numbers []uint32) (int, error)
	// FindLargeObjects fills in the results of a table's payloads, up to the first object without content. idColumn may be
	// -1. It is nil on MySQL.
	FindLargeObjects func(ctx context.Context, t *source.Table, idColumn, payloadColumn int, payloads []NumericPayload) error

	// ServerZones returns the time zone that the server gives a session by default, in the form of creation.Zones.
	ServerZones func(context.Context) ([]*time.Location, error)

	// Definition returns a table's current columns, as a stream would describe them.
	Definition func(context.Context, tenant.Name) (*source.Table, error)

	// ReuseConnections lets consecutive calls of the source share a connection, until stop closes it. stop may be called
	// again.
	ReuseConnections func() (stop func())

	// ConnectionLimit returns the limit of the source's user. Check must have passed.
	ConnectionLimit func(context.Context) (ConnectionLimit, error)

	// CheckResume returns the problems of a start from a position that the source has just validated. A failure means
	// that the instance would exit or not become ready. A table that may have rows which are not in the log is reported
	// through StartReporter, as by a stream.
	//
	// It calls the same functions as Open, so the two cannot disagree. It changes nothing, and is safe beside a running
	// instance.
	CheckResume func(ctx context.Context, saved source.Position) []preflight.Result

	// Standstill returns why the log of the latest stream does not get the application's commits, or nil. It does no I/O,
	// and may be called from any goroutine. CheckCurrent asks the server the same, and returns a warning or nothing. Both
	// are nil on Postgres, where outboxd reads only from a primary.
	Standstill   func() *Standstill
	CheckCurrent func(context.Context) []preflight.Result

	// GrantUnreadable returns a GRANT statement for each table that the user may not read, of the named ones and the
	// tenants that at follows. at may be empty. Each also allows a purge if purge is set, and the SQL assignment mark
	// unless that is empty. It is for MySQL, which hides such a table from other checks, and is nil on Postgres.
	GrantUnreadable func(ctx context.Context, at source.Position, purge bool, mark string) []string

	// Horizon is postgres.Source.Horizon, whose transaction id lets a recovery skip the rows of older transactions.
	// It is nil on MySQL, whose rows do not name their transaction.
	Horizon func(ctx context.Context) (xid uint32, relations []uint32, err error)
}

// NumericPayload is a row's payload that could be the number of a Postgres large object.
type NumericPayload struct {
	Number uint32
	ID     []byte // of the row
	XID    uint32 // as in source.Tx

	IsObject bool // the row's transaction has created an object with that number
	MayBe    bool // there is such an object, but an update of the row hides who has created it
	Unseen   bool // its transaction may be waiting for the stream, so that an object is not visible yet
	// Content is the payload that was meant: the row's own once it is converted, or the object's if the row is gone and
	// the role may read the object. Otherwise it is nil.
	Content []byte
	Grant   string // for an object without Content: the statement that lets the role read it and its owner's newer ones
}

// RestartPlan is the result of Source.PlanRestart.
type RestartPlan struct {
	Restart
	Repairs []string // those of the Changes that concern the publication, and not the slot
}

// StreamOptions are the options of a source that takes the lease and reads the log. Each may be nil.
type StreamOptions struct {
	// Labels are given to each lease; see HeldLabels.
	Labels []string
	// Offer returns the signal that the source gives while it waits for the lease. It is called often, and must not block.
	Offer func() Signal
	// Updates watches the streams, unless the log does not show what an update has changed, as on Postgres.
	Updates UpdateWatcher
	// Amending applies to the streams, and to every other read of the log. Package wiring sets its Columns.
	Amending Amending
	// Awaited makes the streams report their position every second while it returns true, even without outbox rows. It is
	// called often, and must not block.
	Awaited func() bool
	// ReusedID makes a MySQL stream stop at a row that has a published id because its table's counter was set back.
	ReusedID ReusedID
	// HostIDs reports whether a table's ids begin with the number of a host, which a snapshot must not sort by, and
	// whether only CAP's header gives a row a key. Package wiring sets it.
	HostIDs func(*source.Table) (hostIDs, headerKeys bool)
	// Aggregates returns a function that identifies the aggregate of a table's row, or returns "" for a row that has
	// none. A snapshot needs it if no column has the key. The result is nil if the table's own key orders the rows that
	// have one creation time. Package wiring sets it.
	Aggregates func(*source.Table) func(*source.Row) string
	// UsedTopic lets a first start on MySQL notice that it may be none. If it is nil, the start is taken to be the first.
	UsedTopic UsedTopic
}

// UsedTopic returns a topic whose records a connector without a checkpoint may have published itself, or "".
type UsedTopic func(context.Context) (string, error)

// ReusedID compares a row with those that the engine has taken from the stream. If the row's id may be that of a
// published event, it returns the id's column and the highest published id. Otherwise highest is 0.
type ReusedID func(*source.Row) (column string, highest int64)

// ReasonReusedID is the reason of the SkippableError about such a row.
const ReasonReusedID = "reused_id"

// Standstill describes a log that has stopped growing although the application may be writing, as on a stopped replica.
type Standstill struct {
	fault.Advice
	Since time.Time // when it was noticed
	// Partial means that the log still gets some commits, which may be all that matter. It can then last for good.
	Partial bool
}

// InstanceConnections is how many database connections are enough for an instance, besides a WAL sender and those of
// the settings that make the stream wait. It opens more for a moment only if the user may have more.
const InstanceConnections = 4

// ConnectionLimit compares what a database user may open with what an instance cannot do without.
type ConnectionLimit struct {
	Allowed                 int    // 0 means any number
	ForSnapshot, ForMarking int    // in all
	Raise                   string // an SQL statement that leaves room for a pair and for commands
}

// TableChanges are the differences between the tables in OUTBOXD_TABLES and those that a position captures; see
// Capture. A pattern is listed instead of the tables that match it. A renamed table is both added and removed.
type TableChanges struct {
	Added   []string // configured, but not captured
	Removed []string // captured, but not configured
}

// Capture tells which tables a position captures. It does no I/O.
//
// A position records, besides a place in the log, which tables are read from there. A table is captured once a saved
// position includes it: from then on the log supplies every row that commits, even one that is deleted at once, and
// even after a crash. A pattern is captured once a saved position includes the pattern itself, so that the same holds
// for matching tables that are created later.
//
// Tables are named as by source.Table.String, and patterns as they are written.
type Capture interface {
	// Compare returns how the configured tables differ from those that at captures. It may be called after the source's
	// Acquire, Judge or Covered has succeeded, while no stream is open.
	Compare(at source.Position) TableChanges
	// Awaited returns the tables and patterns that the latest stream found not to be captured, and that the saved
	// position still lacks. It may be called from any goroutine. The result must not be modified.
	Awaited(saved source.Position) []string
	// Describe returns a position's place in the log, as the database's own tools show it. It returns "" if at is not a
	// position of this source.
	Describe(at source.Position) string
}

// HeldLabels returns those of labels that the current holder of the lease has, so that a standby learns which of its
// settings the active instance shares. A label is a text that describes some settings. The session that holds the lease
// also holds a lock on a hash of each of its labels. Nothing is stored, and any user of the database can test for one.
type HeldLabels func(ctx context.Context, labels []string) ([]string, error)

// UpdateWatcher learns of the updates in a stream that change a published column. The stream calls it from one
// goroutine at a time, before it returns a position after the update.
type UpdateWatcher interface {
	// Columns returns a table's row id column, or "", and the columns that its records depend on.
	Columns(*source.Table) (id string, published []string)
	// Altered receives the ids of the changed rows. An id is nil if the log does not show it.
	Altered(table string, ids [][]byte)
}

// Reread returns the present values of the rows with the given ids, formatted as in the log. t has some columns of a
// table as a stream has described it, beginning with the id.
//
// It never scans the table, and returns an *UnindexedError instead, even if there are no ids. It returns no rows if a
// migration has removed one of the columns or converted it, so that equal values may have another text.
type Reread func(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error)

// LogGapError wraps a fault of Source.Open about a valid position after which the log lacks rows. The server will show
// no trace of that once the cause is repaired, so the engine saves it in the checkpoint before it reports the fault.
type LogGapError struct {
	Err error
	// Mark returns a position with a mark of the gap. The source refuses to continue from such a position.
	Mark func(source.Position) source.Position
}

func (e *LogGapError) Error() string { return e.Err.Error() }
func (e *LogGapError) Unwrap() error { return e.Err }

// ErrFailoverLosesPosition is the Err of a check's warning that an automatic recovery makes needless.
var ErrFailoverLosesPosition = errors.New("a failover would lose the position")

// BusyError is the cause of a fault about a state of the server that may end at any moment, such as a limit that other
// clients have used up. Even an instance that has never worked waits.
type BusyError struct{ Err error }

func (e BusyError) Error() string { return e.Err.Error() }
func (e BusyError) Unwrap() error { return e.Err }

// Finisher is a stream that can tell at its end how far it has read. A stream needs this if it reports its position
// only now and then while there are no outbox rows, and its server deletes old logs whether or not they were read.
// Without the final position, a restart could ask for a log that was read to its end and has since been deleted.
type Finisher interface {
	// Finish ends the stream, and returns a position after its last batch with no row in between, or "".
	Finish(ctx context.Context) source.Position
}
