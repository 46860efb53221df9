package admin

import (
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func held(err error, at *checkpoint.Refused) Status {
	engine := pipeline.Status{State: pipeline.Held, Since: ago(time.Minute), NextRetryAt: now.Add(5 * time.Second), Err: err, StoppedAt: at}
	return limits.status(Instance{Name: "shop", Status: engine}, now)
}

func TestHeldStatusSaysWhatHappenedTheRiskAndTheCommand(t *testing.T) {
	t.Parallel()
	s := held(fault.Position(fault.CodePositionLost,
		"Events that were not published by 04:31 may be lost. To continue without them: `outboxd recover --accept-gap 'slot  lost'`.", nil,
		"slot %q is gone; the application deletes its rows", "shop"), nil)
	const want = `shop is held since 2026-11-30T11:59:00Z (1m0s).
Publishing stopped: slot "shop" is gone (position_lost).
The application deletes its rows.
The next automatic retry is in 5s.
Events that were not published by 04:31 may be lost.
To continue without them:
  outboxd recover --accept-gap 'slot  lost'
`
	if got := s.Text(now); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func TestCommandThatLosesNothingIsFirstAndHighlighted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status   Status
		commands []string
	}{
		"lost position": {
			held(fault.Position(fault.CodePositionLost, "run `outboxd recover`, which publishes the rows", nil, "the slot is gone"), nil),
			[]string{"outboxd recover"},
		},
		"rejected event": {
			held(fault.Refused("Raise the limit. To give the event up: `outboxd skip --id '7'`.", nil, "too large"), &checkpoint.Refused{ID: "7"}),
			[]string{"outboxd resume", "outboxd skip --id '7'"},
		},
		"another server": {
			held(fault.Position(fault.CodeForeign, "correct the URL; if it was moved, run `outboxd recover --new-server`", nil, "another server"), nil),
			[]string{"outboxd resume", "outboxd recover --new-server"},
		},
		"missing grant": {
			held(fault.Config(fault.CodeGrantMissing, `GRANT SELECT ON outbox TO "relay"`, nil, "no privilege"), nil),
			[]string{`GRANT SELECT ON outbox TO "relay";`, "outboxd resume"},
		},
	} {
		e := c.status.explain()
		var commands []string
		for _, step := range e.Steps {
			commands = append(commands, step.Commands...)
		}
		if !slices.Equal(commands, c.commands) {
			t.Errorf("%s: commands %q, want %q", name, commands, c.commands)
		}
		if e.Next != c.commands[0] {
			t.Errorf("%s: highlighted %q, want %q", name, e.Next, c.commands[0])
		}
	}
}
