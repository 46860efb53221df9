package snapshot

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
)

// viewWithLast has ten unread rows. Its value is the number of those that have the cursor's last sort key.
type viewWithLast int64

func (viewWithLast) Count(context.Context, Table, string) (int64, error) { return 10, nil }
func (v viewWithLast) CountLast(context.Context, Table) (int64, error)   { return int64(v), nil }

func TestCursorWithoutCountsNoticesTheLossOfItsLastRow(t *testing.T) {
	t.Parallel()
	_, query, _ := strings.Cut(storedtest.Find(t, "0.5.0/snapshot/postgres,file").Facts.Position, "?")
	fields, err := url.ParseQuery(query)
	require.NoError(t, "parse the position", err)
	cursor, err := ParseCursor(fields.Get("snapshot"))
	require.NoError(t, "parse the cursor", err)
	for view, lost := range map[viewWithLast]int64{0: 1, 1: 0} {
		counted, err := cursor.Recount(t.Context(), view)
		require.NoError(t, "recount", err)
		expect.Equal(t, "lost rows", counted.Tables[0].Lost, lost)
		expect.Equal(t, "unread rows", counted.Tables[0].Unread, 10)
	}
}
