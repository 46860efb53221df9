package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestStepsForReplacingATable(t *testing.T) {
	eachParallel(t, identityServers[:2], func(t *testing.T, v variant) {
		f := newNamedFixture(t, v.service, "at-least-once")
		f.createLikeOutbox("billing")
		old := newLogOnlyWriter(f.db, "outbox")
		successor := newLogOnlyWriter(f.db, "billing")
		f.startActive().Stop(t)
		old.write(t)
		f.env["OUTBOXD_TABLES"] = "billing"
		refused := f.start()
		anotherConnectors.require(t, refused)

		both := f.copyWith("OUTBOXD_TABLES=billing," + strings.Fields(printedFix(t, refused, `Add \S+ to OUTBOXD_TABLES`))[1])
		p := both.startActive()
		successor.write(t)
		both.run(0, strings.Fields(printedFix(t, refused, "verify [^`]+"))...)
		p.Stop(t)

		successor.write(t)
		f.startActive()
		f.requirePublishes(successor)
		f.t.Run("old table", func(t *testing.T) {
			if got := f.publishedNumbers(t, old.aggregate); len(got) != 1 {
				t.Errorf("the old table's events are %v, want one", got)
			}
		})
	})
}

func TestDroppedTableIsReplacedInOneStart(t *testing.T) {
	t.Parallel()
	f := newNamedFixture(t, "postgres", "at-least-once")
	f.createLikeOutbox("billing")
	f.startActive().Stop(t)
	f.exec("DROP TABLE outbox")
	f.startActive("OUTBOXD_TABLES=billing")
	f.requirePublishes(newLogOnlyWriter(f.db, "billing"))
}

func TestStepsForChangingTheMessagePrefix(t *testing.T) {
	t.Parallel()
	f := newNamedFixture(t, "postgres", "at-least-once")
	f.env["OUTBOXD_TABLES"] = "none"
	f.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
	old := newLogOnlyWriter(f.db, "outbox")
	old.prefix = "orders"
	successor := newLogOnlyWriter(f.db, "outbox")
	successor.prefix = "invoices"
	f.startActive().Stop(t)
	old.write(t)
	const oldPrefix = `OUTBOXD_POSTGRES_MESSAGE_PREFIX=\w+`

	refused := f.start("OUTBOXD_TABLES=outbox", "OUTBOXD_POSTGRES_MESSAGE_PREFIX=")
	anotherConnectors.require(t, refused)
	f.startActive("OUTBOXD_TABLES=outbox", printedFix(t, refused, oldPrefix)).Stop(t)

	changed := f.copyWith("OUTBOXD_POSTGRES_MESSAGE_PREFIX=invoices", "OUTBOXD_START=resume")
	refused = changed.start()
	anotherConnectors.require(t, refused)
	first := changed.copyWith(printedFix(t, refused, oldPrefix))
	p := first.startActive()
	second := changed.copyWith("OUTBOXD_NAME="+harness.Unique("second-"),
		printedFix(t, refused, `OUTBOXD_TABLES=\w+`), printedFix(t, refused, `OUTBOXD_START=\w+`))
	second.startActive()
	first.requirePublishes(old)
	second.requirePublishes(successor)

	p.Stop(t)
	first.run(0, "teardown", "--yes")
	second.requirePublishes(successor)
}

// The ids are UUIDs, and too few events were delivered to show that now() follows the commit order.
func TestStepsAfterRecoveryWithLittleHistory(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", uuidNowTable, false)
	s.startActive().Stop(t)
	for range 3 {
		s.must(s.begin(0).insert(0).commit())
	}
	s.losePosition()
	refused := s.start()
	requireExit(t, refused, 3, "position_lost", "too few delivered events", "table.recovery")

	s.run(0, append(strings.Fields(printedFix(t, refused, "outboxd recover[^`]*"))[1:], "--yes")...)
	s.waitDelivered()
	advice, works := s.forecast()
	if works {
		t.Fatalf("check prints no fix:\n%s", advice)
	}
	s.applyOrderFix(advice)
	s.requireForecastHolds(true)
}
