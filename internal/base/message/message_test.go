package message

import (
	"errors"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestTextHasWhatHappenedTheRiskAndTheCommands(t *testing.T) {
	for want, m := range map[string]Message{
		"Stopped: the slot is gone (position_lost).\nIt was dropped.\n" + Wrap(onlyInTable) + "Run:\n  outboxd recover\n": OfStop(
			fault.Position(fault.CodePositionLost, "run `outboxd recover`", errors.New("it was dropped"), "the slot is gone")),
		"Stopped: it is a view (table_unusable).\nNothing is lost.\nName a table.\n": OfStop(
			fault.Position(fault.CodeTableUnusable, "Name a table.", nil, "it is a view; nothing is lost")),
		"Stopped: topic \"a; b\": an ACL is missing (grant_missing).\n" + Wrap(delayed): OfStop(
			fault.Config(fault.CodeGrantMissing, "", nil, "topic %q: an ACL is missing", "a; b")),
		"Stopped: it lacks a table (it has: a) (name_taken).\nUse a-z . _ only.\n": Of(
			fault.Config(fault.CodeNameTaken, "Use a-z . _ only.", nil, "it lacks a table (it has: a)")),
		"Stopped: no such flag (config_invalid).\n": Of(fault.Config(fault.CodeConfig, "", nil, "no such flag")),
	} {
		if got := m.Brief("Stopped"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
	}
}

func TestWrapKeepsQuotedTextOnOneLine(t *testing.T) {
	const lead = "The connector's rows have no order of their own, so name one with"
	const setting = "OUTBOXD_SNAPSHOT_ORDER_BY='created_at, id'"
	if got, want := Wrap(lead+" "+setting+" first."), lead+"\n"+setting+" first.\n"; got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}
