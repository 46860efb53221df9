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
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func held(err error, at *checkpoint.Refused) Status {
	engine := pipeline.Status{State: pipeline.Held, Since: ago(time.Minute), NextRetryAt: now.Add(5 * time.Second), Err: err, StoppedAt: at}
	return limits.status(Instance{Name: "shop", Status: engine}, now)
}

func TestHeldStatusSaysWhatHappenedTheRiskAndTheCommand(t *testing.T) {
	t.Parallel()
	s := held(message.Position(fault.CodePositionLost, nil, `slot "shop" is gone`,
		advice.Detail("The application deletes its rows."),
		advice.Risk("Events that were not published by 04:31 may be lost."),
		advice.Run("To continue without them:", "outboxd recover --accept-gap 'slot  lost'")), nil)
	const want = `shop is held since 2026-11-30T11:59:00Z (1m0s).
Publishing stopped: slot "shop" is gone (position_lost).
The application deletes its rows.
The next automatic retry is in 5s.
Events that were not published by 04:31 may be lost.
To continue without them:
  outboxd recover --accept-gap 'slot  lost'
Learn more: outboxd help position_lost
`
	body, err := json.Marshal(s)
	require.NoError(t, "encode", err)
	var received Status
	require.NoError(t, "decode", json.Unmarshal(body, &received))
	if got := received.Text(now, unchanged); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func unchanged(a advice.Advice) advice.Advice { return a }

func TestTextOfAnOlderInstanceIsShownAsItIs(t *testing.T) {
	t.Parallel()
	s := Status{
		Headline: "Stopped.", Detail: "One; two.", Todo: "check it; run `outboxd recover`",
		Commands: []Command{{"outboxd recover", "publishes the rows"}},
	}
	expect.Contains(t, "text", s.Text(now, unchanged),
		"\nStopped.\nOne; two.\ncheck it; run `outboxd recover`\nThis command publishes the rows:\n  outboxd recover\n")
}

func TestFaultOfAnActionKeepsItsParts(t *testing.T) {
	t.Parallel()
	sent := message.Config(fault.CodeGrantMissing, errors.New("denied: 42501"), "a privilege is missing",
		advice.Detail("One. Two: three."), advice.Risk("Nothing is lost."), advice.SQL("As the owner:", "GRANT x"))
	rec := httptest.NewRecorder()
	writeActionError(rec, sent)
	var body ActionError
	require.NoError(t, "decode", json.Unmarshal(rec.Body.Bytes(), &body))
	expect.Equal(t, "message", message.Of(body.Fault()).Text("Failed"), message.Of(sent).Text("Failed"))
	expect.Equal(t, "error", body.Fault().Error(), sent.Error())

	body.Advice = nil // as an older release sends it
	expect.Equal(t, "error without the parts", body.Fault().Error(), sent.Error())
	expect.Equal(t, "fix without the parts", body.Fault().Fix, sent.Fix)
}

func TestCommandThatLosesNothingIsFirstAndHighlighted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status   Status
		commands []string
	}{
		"lost position": {
			held(message.Position(fault.CodePositionLost, nil, "the slot is gone", advice.Run("", "outboxd recover")), nil),
			[]string{"outboxd recover"},
		},
		"rejected event": {
			held(message.Refused(nil, "too large", advice.Do("Raise the limit."), advice.Run("To skip the event, so that it is never published:", "outboxd skip --id '7'")), &checkpoint.Refused{ID: "7"}),
			[]string{"outboxd resume", "outboxd skip --id '7'"},
		},
		"another server": {
			held(message.Position(fault.CodeForeign, nil, "another server", advice.Run("If it was moved, run:", "outboxd recover --new-server")), nil),
			[]string{"outboxd resume", "outboxd recover --new-server"},
		},
		"missing grant": {
			held(message.Config(fault.CodeGrantMissing, nil, "no privilege", advice.SQL("", `GRANT SELECT ON outbox TO "relay"`)), nil),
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
		if e.Next != c.commands[0] {
			t.Errorf("%s: highlighted %q, want %q", name, e.Next, c.commands[0])
		}
	}
}
