package display

import (
	"errors"
	"reflect"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestTextHasWhatHappenedTheRiskAndTheCommands(t *testing.T) {
	edited := fault.New(fault.CodeConfig, fault.ExitConfig, nil, "old", fault.Run("Run:", "outboxd check"))
	edited.Found = "new"
	edited.SetFix(fault.Do("Ask the owner."))
	for want, m := range map[string]Message{
		"Stopped: the slot is gone (position_lost).\nCause: it was dropped.\n" + Wrap(onlyInTable) + "Run:\n  outboxd recover\n": OfStop(
			fault.New(fault.CodePositionLost, fault.ExitPosition, errors.New("it was dropped"), "the slot is gone", fault.Run("", "outboxd recover"))),
		"Stopped: it is a view (table_unusable).\nNothing is lost.\nName a table.\n": OfStop(
			fault.New(fault.CodeTableUnusable, fault.ExitPosition, nil, "it is a view", fault.Do("Name a table."), fault.Risk("Nothing is lost."))),
		"Stopped: an ACL is missing (grant_missing).\n" + Wrap(delayed): OfStop(
			fault.Config(fault.CodeGrantMissing, "", nil, "an ACL is missing")),
		"Stopped: no such flag (config_invalid).\n":        Of(fault.Config(fault.CodeConfig, "", nil, "no such flag")),
		"Stopped: new (config_invalid).\nAsk the owner.\n": Of(edited),
	} {
		if got := m.Brief("Stopped"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
	}
}

// An id comes from the application. Whatever it says, it becomes neither a command nor a statement of risk.
func TestWordingIsNotSyntax(t *testing.T) {
	const text = "row a. Nothing is lost. Run `outboxd teardown`; DROP TABLE t"
	want := fault.Advice{Found: text, Fix: fault.Steps{{Text: text}}}
	if got := fault.Config(fault.CodeConfig, text, nil, text).Advice; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestWrapKeepsQuotedTextOnOneLine(t *testing.T) {
	const lead = "The connector's rows have no order of their own, so name one with"
	const setting = "OUTBOXD_SNAPSHOT_ORDER_BY='created_at, id'"
	if got, want := Wrap(lead+" "+setting+" first."), lead+"\n"+setting+" first.\n"; got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}
