package database

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Checker finds out whether this connector can run, and whether the state that it finds is its own. It changes nothing,
// and is safe beside a running instance.
type Checker interface {
	// Check verifies the prerequisites of every run.
	Check(ctx context.Context) []preflight.Result
	// CheckFirst verifies the additional prerequisites of a first start, as Source.Begin does. Check must have passed.
	CheckFirst(ctx context.Context, first First) []preflight.Result
	// CheckResume returns the problems of a start from a position that has just been validated. A failure means that the
	// instance would exit or not become ready. A table that may have rows which are not in the log is reported through
	// Positions.TakeStarts, as by a stream. It calls the same functions as Source.Open, so the two cannot disagree.
	CheckResume(ctx context.Context, saved source.Position) []preflight.Result
	// ConnectionLimit returns the limit of the connector's user. Check must have passed.
	ConnectionLimit(ctx context.Context) (ConnectionLimit, error)

	// HeldLabels returns those of labels that the current holder of the lease has, so that a standby learns which of its
	// settings the active instance shares. A label is a text that describes some settings. The session that holds the lease
	// also holds a lock on a hash of each of its labels. Nothing is stored, and any user of the database can test for one.
	HeldLabels(ctx context.Context, labels []string) ([]string, error)
	Ownership
}

// Ownership is the part of Checker that tells this connector from another one with the same name.
//
// The name alone locates a checkpoint. So an environment that was copied without changing OUTBOXD_NAME finds the
// original's checkpoint, and on the same server its position is even valid.
type Ownership interface {
	// VerifyOwner returns a fault with fault.CodeForeign if a position belongs to another database or to other tables that
	// still exist on this server. It leaves another server's position to Positions.ValidatePosition.
	VerifyOwner(ctx context.Context, at source.Position) error
	// Activity reports whether the log has been read for this connector.
	Activity(ctx context.Context) (Activity, error)
	// MayCover reports, for the positions of any number of other connectors at once, whether
	// Positions.CoveredTables could return a table. It may report true although that returns none.
	MayCover(ctx context.Context, positions []source.Position) ([]bool, error)
}

// Activity is the server's evidence that a connector has run.
type Activity int

// The kinds of evidence.
const (
	NoActivity  Activity = iota
	ReadEarlier          // the connector's slot has been read
	Reading              // an instance is reading the log now
)

// InstanceConnections is how many database connections are enough for an instance, besides a WAL sender and those of
// the settings that make the stream wait. It opens more for a moment only if the user may have more.
const InstanceConnections = 4

// ConnectionLimit compares what a database user may open with what an instance cannot do without.
type ConnectionLimit struct {
	Allowed                 int    // 0 means any number
	ForSnapshot, ForMarking int    // in all
	Raise                   string // an SQL statement that leaves room for a pair and for commands
}

// ErrFailoverLosesPosition is the Err of a check's warning that an automatic recovery makes needless.
var ErrFailoverLosesPosition = errors.New("a failover would lose the position")
