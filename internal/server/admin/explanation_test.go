package admin

import (
	"encoding/json"
	"errors"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func held(err error, at *checkpoint.Refused) Status {
	engine := pipeline.Status{State: pipeline.Held, Since: ago(time.Minute), NextRetryAt: now.Add(5 * time.Second), Err: err, StoppedAt: at}
	return limits.status(Instance{Name: "shop", Status: engine}, now)
}

func TestHeldStatusSaysWhatHappenedTheRiskAndTheCommand(t *testing.T) {
	t.Parallel()
	s := held(fault.New(fault.CodePositionLost, fault.ExitPosition, nil, `slot "shop" is gone`,
		fault.Detail("The application deletes its rows."),
		fault.Risk("Events that were not published by 04:31 may be lost."),
		fault.Run("To continue without them:", "outboxd recover --accept-gap 'slot  lost'")), nil)
	const want = `Publishing stopped: slot "shop" is gone (position_lost).
The application deletes its rows.
Events that were not published by 04:31 may be lost.
To continue without them:
  outboxd recover --accept-gap 'slot  lost'
Learn more: outboxd help position_lost
`
	body, err := json.Marshal(s)
	require.NoError(t, "encode", err)
	var received Status
	require.NoError(t, "decode", json.Unmarshal(body, &received))
	if got := received.Text(unchanged); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func unchanged(a fault.Advice) fault.Advice { return a }

func TestFaultOfAnActionKeepsItsParts(t *testing.T) {
	t.Parallel()
	sent := fault.New(fault.CodeGrantMissing, fault.ExitConfig, errors.New("denied: 42501"), "a privilege is missing",
		fault.Detail("One. Two: three."), fault.Risk("Nothing is lost."), fault.SQL("As the owner:", "GRANT x"))
	rec := httptest.NewRecorder()
	writeActionError(rec, sent)
	var body ActionError
	require.NoError(t, "decode", json.Unmarshal(rec.Body.Bytes(), &body))
	expect.Equal(t, "message", display.Of(body.Fault()).Text("Failed"), display.Of(sent).Text("Failed"))
	expect.Equal(t, "error", body.Fault().Error(), sent.Error())
}

func TestCommandThatLosesNothingIsFirstAndHighlighted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status   Status
		commands []string
	}{
		"lost position": {
			held(fault.New(fault.CodePositionLost, fault.ExitPosition, nil, "the slot is gone", fault.Run("", "outboxd recover")), nil),
			[]string{"outboxd recover"},
		},
		"rejected event": {
			held(fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, "too large", fault.Do("Raise the limit."), fault.Run("To skip the event, so that it is never published:", "outboxd skip --id '7'")), &checkpoint.Refused{ID: "7"}),
			[]string{"outboxd skip --id '7'"},
		},
		"another server": {
			held(fault.New(fault.CodeForeign, fault.ExitPosition, nil, "another server", fault.Run("If it was moved, run:", "outboxd recover --new-server")), nil),
			[]string{"outboxd recover --new-server"},
		},
		"missing grant": {
			held(fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil, "no privilege", fault.SQL("", `GRANT SELECT ON outbox TO "relay"`)), nil),
			[]string{`GRANT SELECT ON outbox TO "relay";`, "outboxd resume"},
		},
	} {
		e := c.status.Explanation
		var commands []string
		for _, step := range e.Steps {
			commands = append(commands, step.Commands...)
		}
		if !slices.Equal(commands, c.commands) {
			t.Errorf("%s: commands %q, want %q", name, commands, c.commands)
		}
		next := c.commands[0]
		if lastResort.MatchString(next) {
			next = ""
		}
		expect.Equal(t, name+": highlighted", e.Next, next)
	}
}
