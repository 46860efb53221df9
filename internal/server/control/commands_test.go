package control

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// A successful action writes one audit line, and an action that changes nothing writes none.
func TestActionsAreAudited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := configtest.Load(t, "OUTBOXD_HTTP_TOKEN=canary-of-the-token")
		db, id := sourcetest.NewFake(), 0
		e := pipeline.New(pipeline.Config{
			Name: "orders", Source: db, Positions: db, Store: &checkpointtest.Memory{}, Start: source.StartNow, HoldOnStop: true, Log: zap.NewNop(),
			OpenSink: func(context.Context) (sink.Sink, error) { return &sinktest.Fake{}, nil },
			Route: func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				return dst, &sink.Refusal{Reason: "null_key", ID: []byte("e7")}
			},
			BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 50, DrainTimeout: time.Second,
		})
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() { done <- e.Run(context.Background(), stop) }()
		synctest.Wait()
		core, logs := observer.New(zap.InfoLevel)
		s := admin.New(admin.Config{Instance: func() admin.Instance { return admin.Instance{} }, ActionToken: c.HTTPToken, Actions: actions(c, e, parkedFixes{engine: e}, zap.New(core)), Log: zap.NewNop()})
		post := func(name, arguments string) int {
			r := httptest.NewRequest(http.MethodPost, "/actions/"+name, strings.NewReader(`{"actor":"ann@box","reason":"why","arguments":`+arguments+`}`))
			r.Host, r.RemoteAddr = "localhost", "10.0.0.7:1"
			r.Header.Set("Authorization", "Bearer canary-of-the-token")
			r.Header.Set("Content-Type", "application/json")
			rec := httptest.NewRecorder()
			s.Handler().ServeHTTP(rec, r)
			return rec.Code
		}
		for _, c := range []struct {
			name, arguments string
			code            int
			before, after   string // of the audit line; empty if there is none
		}{
			{"resume", "{}", 409, "", ""},
			{"pause", "{}", 200, "active", "paused"},
			{"pause", "{}", 409, "", ""},
			{"resume", "{}", 200, "paused", "resumed"},
			{"skip", `{"id":"e7"}`, 409, "", ""},
			{"append", "", 0, "", ""}, // commits an event that is rejected
			{"skip", `{"id":"e8"}`, 409, "", ""},
			{"skip", `{"id":"e7"}`, 200, "refused: null_key", "skip"},
		} {
			if c.name == "append" {
				db.Append(time.Now(), &id, "a")
				time.Sleep(time.Second)
				continue
			}
			if code := post(c.name, c.arguments); code != c.code {
				t.Errorf("%s %s returned %d, want %d", c.name, c.arguments, code, c.code)
			}
			lines := logs.TakeAll()
			wantLines := 0
			if c.after != "" {
				wantLines = 1
			}
			expect.Equal(t, c.name+": number of audit lines", len(lines), wantLines)
			for _, l := range lines {
				expect.Equal(t, c.name+": log message", l.Message, "audit")
				fields := l.ContextMap()
				expect.Equal(t, c.name+": audited actor", fields["actor"], "ann@box")
				expect.Equal(t, c.name+": audited address", fields["from"], "10.0.0.7:1")
				expect.Equal[any](t, c.name+": audited action", fields["action"], c.name)
				expect.Equal[any](t, c.name+": audited state before", fields["before"], c.before)
				expect.Equal[any](t, c.name+": audited state after", fields["after"], c.after)
				expect.Equal(t, c.name+": audited reason", fields["reason"], "why")
			}
			if text, _ := json.Marshal(lines); strings.Contains(string(text), "canary") {
				t.Error("the token is in the log")
			}
		}
		close(stop)
		if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestSkipDoesNotReportTheHoldThatItEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := sourcetest.NewFake()
		e := pipeline.New(pipeline.Config{
			Name: "orders", Source: db, Positions: db, Store: &checkpointtest.Memory{}, Start: source.StartNow, HoldOnStop: true, Log: zap.NewNop(),
			OpenSink: func(context.Context) (sink.Sink, error) {
				time.Sleep(100 * time.Millisecond) // the engine stays held meanwhile
				return &sinktest.Fake{}, nil
			},
			Route: func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				return dst, &sink.Refusal{Reason: "null_key", ID: []byte("e7")}
			},
			BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 50, DrainTimeout: time.Second,
		})
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() { done <- e.Run(context.Background(), stop) }()
		time.Sleep(time.Second)
		db.Append(time.Now(), new(int), "a")
		time.Sleep(time.Second)
		r, err := commands{cfg: configtest.Load(t), engine: e, log: zap.NewNop()}.skip(t.Context(), admin.Call{}, SkipArguments{ID: "e7"})
		if err != nil {
			t.Errorf("skip: %v", err)
		}
		expect.Equal(t, "state after the skip", r.State, "starting")
		time.Sleep(time.Second)
		close(stop)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
