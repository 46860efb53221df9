package tenant

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// Problem says why rows of a tenant are not published. Found describes the cause, and Fix what the operator can do.
type Problem struct {
	Table, Found string
	Fix          fault.Advice
}

// Equal reports whether two problems say the same.
func (p Problem) Equal(other Problem) bool {
	return p.Table == other.Table && p.Found == other.Found && p.Fix.String() == other.Fix.String()
}

// Source is the part of a source that deals with tenants. Tables are named as by source.Table.String.
type Source interface {
	// Problems returns the current problems, sorted by table. It may be called from any goroutine and does not block.
	Problems() []Problem
	// Tables returns every table that must be published. It fails if the position lists a table that the server does
	// not let this connector see.
	Tables(ctx context.Context, at source.Position) ([]string, error)
	// Unlisted returns a function that reports whether a table matches the position's patterns but is not in the
	// position's list of tables. Such a table has been dropped, or its publishing has yet to start.
	Unlisted(at source.Position) func(table string) bool

	// FindWaiting returns the tenants that cannot be published, and that the position has yet to start.
	FindWaiting(ctx context.Context, at source.Position) ([]Waiting, error)
	// Omit makes the source leave these tenants out of its listings and new positions, so that they do not keep the others
	// from recovering. Each is added later with all its rows, as if the position had not been lost. It replaces the earlier
	// list.
	Omit(tables []string)
}

// Waiting is a new tenant that cannot be published yet.
type Waiting struct {
	Problem
	// Unpublished means that its only problem is that the Postgres publication lacks it. Addable means that the
	// source's role may add it.
	Unpublished, Addable bool
}

// Interruption is an error which says that the database's log may lack rows of some tenants. It is found as the cause
// of a *fault.Error.
//
// The position is still valid for all other tables, so the connector goes on publishing. But it reports that it is not
// ready until a recovery has run.
type Interruption struct {
	Tables   []source.TableName
	Problems []Problem // one for each of Tables
}

func (i *Interruption) Error() string {
	names := make([]string, len(i.Problems))
	for n, p := range i.Problems {
		names[n] = p.Table
	}
	return "the log has every table but " + Some(names)
}

// InterruptionIn returns the Interruption that caused err, or nil.
func InterruptionIn(err error) *Interruption {
	found, _ := errors.AsType[*Interruption](err)
	return found
}

// ExceptInterruption returns err, or nil if it concerns only some tenants.
func ExceptInterruption(err error) error {
	if InterruptionIn(err) == nil {
		return err
	}
	return nil
}
