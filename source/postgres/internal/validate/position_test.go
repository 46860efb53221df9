package validate

import (
	"fmt"
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
	"github.com/outboxd/outboxd/source/tenant"
)

func TestPosition(t *testing.T) {
	const rewind = "outboxd checkpoint set --to 0/450"
	tests := []struct {
		name   string
		change func(*scene)
		want   outcome
	}{
		{"accepts an unchanged server", func(*scene) {}, outcome{}},

		{"refuses another cluster", func(s *scene) { s.identity.System = "7002" },
			outcome{code: fault.CodeForeign, found: "a different server, as after an upgrade"}},
		{"refuses another database", func(s *scene) { s.identity.Database = "other" },
			outcome{code: fault.CodeForeign, found: `slot "slot" in "other"`}},
		{"refuses another slot", func(s *scene) { s.objects.Slot = "other" },
			outcome{code: fault.CodeForeign, fix: "OUTBOXD_POSTGRES_SLOT=slot"}},

		{"accepts a WAL that ends at the position", func(s *scene) { s.walEnd = checkpointLSN }, outcome{}},
		{"refuses a WAL that ends before the position", func(s *scene) { s.walEnd = checkpointLSN - 1 },
			outcome{code: fault.CodeDiverged, found: "behind what was published, as after a restore or a failover. Its WAL ends"}},
		{"refuses an older timeline", func(s *scene) { s.identity.Timeline = 1 },
			outcome{code: fault.CodeDiverged, found: "former primary"}},
		{"accepts a promotion after the position", func(s *scene) { s.promote(0x600) }, outcome{}},
		{"accepts a promotion at the position", func(s *scene) { s.promote(checkpointLSN) }, outcome{}},
		{"refuses a promotion before the position", func(s *scene) { s.promote(checkpointLSN - 1) },
			outcome{code: fault.CodeDiverged, found: "behind what was published, as after a restore or a failover. It left timeline"}},
		{"refuses a timeline of another descent", func(s *scene) { s.promote(0x600); s.history = "1\t0/600\tpromoted\n" },
			outcome{code: fault.CodeDiverged, found: "does not descend"}},
		{"refuses a timeline without a history", func(s *scene) { s.promote(0x600); s.Fail("TIMELINE_HISTORY", "58P01", "no file") },
			outcome{code: fault.CodeDiverged, found: "history file is missing"}},

		{"offers to rewind to a branch that the slot has not passed", func(s *scene) { s.promote(0x450); s.slot.Confirmed = 0x450 },
			outcome{code: fault.CodeDiverged, fix: rewind}},
		{"offers no rewind behind the slot", func(s *scene) { s.promote(0x450); s.slot.Confirmed = 0x451 },
			outcome{code: fault.CodeDiverged, notInFix: rewind}},
		{"offers no rewind without a slot", func(s *scene) { s.promote(0x450); s.slot = nil },
			outcome{code: fault.CodeDiverged, notInFix: rewind}},
		{"offers no rewind with an invalidated slot", func(s *scene) { s.promote(0x450); s.slot.Invalidated = true },
			outcome{code: fault.CodeDiverged, notInFix: rewind}},
		{"offers no rewind with an unfinished slot", func(s *scene) { s.promote(0x450); s.slot.Confirmed = 0 },
			outcome{code: fault.CodeDiverged, notInFix: rewind}},

		{"refuses a missing slot", func(s *scene) { s.slot = nil },
			outcome{code: fault.CodePositionLost, found: "which has no slots: ERROR: the server's own explanation", notInFix: "Patroni"}},
		{"blames a promotion for a missing slot", func(s *scene) { s.slot = nil; s.promote(0x600) },
			outcome{code: fault.CodePositionLost, found: "stays on the old primary"}},
		{"blames Patroni for a missing slot", func(s *scene) { s.slot = nil; s.Answer(patroniQuery, row{true}) },
			outcome{code: fault.CodePositionLost, fix: "ignore_slots"}},
		{"blames the provider for a missing slot", func(s *scene) { s.slot = nil; s.provider = "Neon" },
			outcome{code: fault.CodePositionLost, fix: "Neon removes a slot"}},
		{"refuses a slot of another database", func(s *scene) { s.slot.Database = "other" },
			outcome{code: fault.CodeNameTaken, found: `belongs to database "other"`, fix: "--new-server"}},
		{"refuses a slot of another plugin", func(s *scene) { s.slot.Plugin = "wal2json" },
			outcome{code: fault.CodeNameTaken, found: "wal2json"}},
		{"refuses a two-phase slot", func(s *scene) { s.slot.TwoPhase = true },
			outcome{code: fault.CodeServerSetting, found: "two-phase"}},
		{"refuses an invalidated slot", func(s *scene) { s.slot.Invalidated = true },
			outcome{code: fault.CodePositionLost, found: "was invalidated", notInFix: "retain more WAL"}},
		{"says how a provider retains more WAL", func(s *scene) { s.slot.Invalidated = true; s.provider = "Neon" },
			outcome{code: fault.CodePositionLost, fix: "Ask Neon support to set max_slot_wal_keep_size"}},
		{"refuses a slot that is being recreated", func(s *scene) { s.slot.Confirmed = 0 },
			outcome{code: fault.CodePositionLost, found: "being recreated"}},
		{"accepts a slot at the position", func(s *scene) { s.slot.Confirmed = checkpointLSN }, outcome{}},
		{"refuses a slot past the position", func(s *scene) { s.slot.Confirmed = checkpointLSN + 1 },
			outcome{code: fault.CodePositionLost, found: "past the checkpoint"}},

		{"accepts a slot that the active instance has advanced",
			func(s *scene) { s.peer, s.slot.ActiveApp, s.slot.Confirmed = "active", "active", 0x600 }, outcome{}},
		{"refuses a slot that a stranger has advanced",
			func(s *scene) { s.peer, s.slot.ActiveApp, s.slot.Confirmed = "active", "stranger", 0x600 },
			outcome{code: fault.CodePositionLost, found: "past the checkpoint"}},
		{"refuses a missing slot without the lease too", func(s *scene) { s.peer, s.slot = "active", nil },
			outcome{code: fault.CodePositionLost, found: "is gone"}},

		{"refuses a gap in a table", func(s *scene) { s.tables[0].entries = "" }, outcome{code: fault.CodePublicationLost}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			test.change(s)
			_, err := s.validator().Position(t.Context(), s.pos, s.configured)
			test.want.check(t, err)
		})
	}
}

func TestValidatedPosition(t *testing.T) {
	tests := []struct {
		name   string
		change func(*scene)
		want   func(*position.Position) // how the result differs from the stored position
	}{
		{"keeps its LSN and its last validation",
			func(s *scene) { s.traces = []catalog.DDLTrace{{ID: "c1", Table: outboxOID}} },
			func(*position.Position) {}},
		{"moves to the server's timeline",
			func(s *scene) { s.promote(0x600) },
			func(p *position.Position) { p.Timeline = 3 }},
		{"takes the configured message prefix",
			func(s *scene) { s.objects.MessagePrefix = "outbox" },
			func(p *position.Position) { p.MessagePrefix = "outbox" }},
		{"follows the active instance's slot",
			func(s *scene) { s.peer, s.slot.ActiveApp, s.slot.Confirmed = "active", "active", 0x600 },
			func(p *position.Position) { p.LSN = 0x600 }},
		{"does not go back to the active instance's slot",
			func(s *scene) { s.peer, s.slot.ActiveApp = "active", "active" },
			func(*position.Position) {}},
		{"gets its first validation as of its own LSN",
			func(s *scene) {
				s.pos.Validation = position.Validation{Attached: "90"}
				s.traces = []catalog.DDLTrace{{ID: "c1", Table: outboxOID}}
			},
			func(p *position.Position) { p.OIDs, p.DDL, p.Validated = "public.outbox:100", "c1", checkpointLSN }},
		{"keeps its own OIDs in its first validation",
			func(s *scene) { s.pos.Validation = position.Validation{OIDs: "public.outbox:99"} },
			func(p *position.Position) { p.Validated = checkpointLSN }},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			test.change(s)
			got, err := s.validator().Position(t.Context(), s.pos, s.configured)
			require.NoError(t, "validate", err)
			want := s.pos
			test.want(&want)
			expect.Equal(t, "the position", got.Encode(), want.Encode())
			expect.Equal(t, "warnings", s.logs.Len(), 0)
		})
	}
}

func TestPositionIsValidDespiteAnInterruptedTenant(t *testing.T) {
	s := newScene(t)
	s.addTenants()
	s.tables[1].entries = ""
	s.pos.Validation = position.Validation{}

	got, err := s.validator().Position(t.Context(), s.pos, s.configured)
	expect.Equal(t, "the error is an interruption", tenant.InterruptionIn(err) != nil, true)
	expect.Equal(t, "the validated LSN", got.Validated, checkpointLSN)
}

func TestPositionWarnsOfARowFilter(t *testing.T) {
	s := newScene(t)
	s.tables[0].filtered = true
	_, err := s.validator().Position(t.Context(), s.pos, s.configured)
	expect.NoError(t, "validate", err)
	expect.Equal(t, "warnings", s.logs.FilterMessageSnippet("row filter").Len(), 1)
}

func TestPositionWaitsForAPrimary(t *testing.T) {
	s := newScene(t)
	s.Answer("pg_current_wal_flush_lsn()", row{"0/0"})
	_, err := s.validator().Position(t.Context(), s.pos, s.configured)
	expect.ErrorIs(t, err, catalog.ErrStandby)
}

// A failed query proves nothing. It must neither let the position pass, nor be reported as a loss.
func TestPositionIsUndecidedIfAQueryFails(t *testing.T) {
	validate := func(t *testing.T, failing int) (statements []string, err error) {
		s := newScene(t)
		s.promote(0x600)
		v := s.validator()
		s.FailNth(failing)
		_, err = v.Position(t.Context(), s.pos, s.configured)
		return s.TakeStatements(), err
	}
	statements, err := validate(t, 0)
	require.NoError(t, "validate", err)

	for i := range statements {
		t.Run(fmt.Sprint("statement ", i+1), func(t *testing.T) {
			_, err := validate(t, i+1)
			expect.ErrorText(t, err, wiretest.InjectedFailure)
			expect.Equal(t, "the fault", fault.As(err), nil)
		})
	}
}

func TestSharedHistory(t *testing.T) {
	tests := []struct {
		name   string
		change func(*scene)
		want   pglogrepl.LSN
	}{
		{"the same timeline", func(*scene) {}, checkpointLSN},
		{"a WAL that ends at the position", func(s *scene) { s.walEnd = checkpointLSN }, checkpointLSN},
		{"a restored server", func(s *scene) { s.walEnd = checkpointLSN - 1 }, 0},
		{"a former primary", func(s *scene) { s.identity.Timeline = 1 }, 0},
		{"a promotion after the position", func(s *scene) { s.promote(0x600) }, checkpointLSN},
		{"a promotion before the position", func(s *scene) { s.promote(0x450) }, 0x450},
		{"a missing history", func(s *scene) { s.promote(0x600); s.Fail("TIMELINE_HISTORY", "58P01", "no file") }, 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newScene(t)
			test.change(s)
			got, err := s.validator().SharedHistory(t.Context(), s.pos)
			expect.NoError(t, "compare the histories", err)
			expect.Equal(t, "the end of the shared history", got, test.want)
		})
	}
}
