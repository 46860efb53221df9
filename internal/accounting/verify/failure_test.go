package verify

import (
	"context"
	"errors"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// cutListing is a database whose connection breaks before it has listed a row.
type cutListing struct{ *accountingtest.World }

var errReset = errors.New("connection reset")

func (cutListing) List(context.Context, database.Listing, func([]database.Listed) error) error {
	return errReset
}

func TestRowsThatWereNotListedDoNotPass(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	w.InsertUnlogged(1)
	conn := connectorOf(w)
	conn.DB = cutListing{w}
	_, err := Run(t.Context(), w.Config, conn, Options{Dir: t.TempDir()})
	expect.ErrorIs(t, err, errReset)
}
