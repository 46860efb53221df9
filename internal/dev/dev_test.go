package dev

import (
	"errors"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

var errNoTable = fault.Config(fault.CodeTableMissing, "Start outboxd again.", nil, "table outbox does not exist")

func TestOnlyRepeatedRowsSlowTheRounds(t *testing.T) {
	t.Parallel()
	d := newDelays()
	for reset := range 20 {
		if delay := d.after(errNoTable, false, true); delay > minRetryDelay {
			t.Fatalf("the delay after reset %d is %s, want at most %s", reset, delay, minRetryDelay)
		}
	}
	for range 20 {
		if delay := d.after(errNoTable, false, false); delay > retryDelay {
			t.Fatalf("the delay while the table is missing is %s, want at most %s", delay, retryDelay)
		}
		d.after(errBypassed, false, true)
	}
	if delay := d.after(errBypassed, false, true); delay < maxRetryDelay/2 {
		t.Errorf("the delay after 20 rounds with the same rows is %s, want about %s", delay, maxRetryDelay)
	}
}

func TestWaitingWarnsOnlyIfTheUserMustAct(t *testing.T) {
	t.Parallel()
	noDatabase := fault.Config(fault.CodeConfig, "Start outboxd again.", database.MissingDatabase(errors.New("3D000")), "no database")
	otherTable := database.SuggestTable(errNoTable, []database.CatalogColumn{{Table: "shop_outbox", Name: "payload"}}, "", 1)
	core, logs := observer.New(zap.InfoLevel)
	progress := progressLog{log: zap.New(core)}
	for _, err := range []error{noDatabase, errNoTable, errNoTable, otherTable, otherTable} {
		progress.roundEnded(false, err)
	}
	expect.Equal(t, "lines", logs.Len(), 3)
	expect.Equal(t, "warnings", logs.FilterLevelExact(zap.WarnLevel).Len(), 1)
	expect.Contains(t, "fix", logs.All()[2].ContextMap()["fix"].(string), "OUTBOXD_TABLES=shop_outbox")
}
