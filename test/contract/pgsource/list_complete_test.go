package pgsource

import (
	"sync"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListKeepsToItsBounds(t *testing.T) {
	t.Parallel()
	sourcesuite.ListKeepsToItsBounds(t, backend)
}

func TestListFailsWhenCutShort(t *testing.T) {
	t.Parallel()
	sourcesuite.ListFailsWhenCutShort(t, backend)
}

// A listing's view is taken before the table is locked, and a table that is rewritten in between looks empty.
func TestListDetectsConcurrentRewrite(t *testing.T) {
	t.Parallel()
	d := table(t, `(id int PRIMARY KEY, n int)`)
	d.Exec(t, `INSERT INTO outbox VALUES (1, 1)`)
	rewrite := sync.OnceFunc(func() { d.Exec(t, `SET lock_timeout = '1min'; ALTER TABLE outbox ALTER n TYPE bigint`) })
	listing := database.Listing{Columns: func(table *source.Table) (id, created string, err error) {
		rewrite()
		return sourcesuite.EventColumns(table)
	}}
	err := newSource(t, d.config()).List(t.Context(), listing, func([]database.Listed) error { return nil })
	expect.ErrorText(t, err, "was rewritten")
}
