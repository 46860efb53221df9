package tenant

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Problem says why rows of a tenant, a table that matches a pattern in OUTBOXD_TABLES, are not published. Found
// describes the cause, and Fix what the operator can do.
type Problem struct{ Table, Found, Fix string }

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
}

// Waiting is a new tenant that cannot be published yet.
type Waiting struct {
	Problem
	// Unpublished means that its only problem is that the Postgres publication lacks it. Addable means that the
	// source's role may add it.
	Unpublished, Addable bool
}

// Omitter lets a recovery leave new tenants waiting, so that they do not keep the others from recovering. Each is added
// later with all its rows, as if the position had not been lost. A Source may implement it.
type Omitter interface {
	// FindWaiting returns the tenants that cannot be published, and that the position has yet to start.
	FindWaiting(ctx context.Context, at source.Position) ([]Waiting, error)
	// Omit makes the source leave these tenants out of its listings and new positions. It replaces the earlier list.
	Omit(tables []string)
}

// Some lists the first few names, and counts the others.
func Some(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
