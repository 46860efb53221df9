package control

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/activity"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

var errUnreachable = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

// instance is an engine and its routes, on fake servers. Its checkpoint has one parked entry, "orders/7".
type instance struct {
	*sourcetest.Fake
	parking.Log
	t      *testing.T
	store  checkpointtest.Memory
	engine *pipeline.Engine
	routes http.Handler

	databaseHangs, databaseDown, kafkaDown, rejects atomic.Bool
}

func (in *instance) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	if in.databaseHangs.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if in.databaseDown.Load() {
		return nil, errUnreachable
	}
	return in.Fake.Acquire(ctx, waiting)
}

func (in *instance) openSink(context.Context) (sink.Sink, error) {
	if in.kafkaDown.Load() {
		return nil, errUnreachable
	}
	return &sinktest.Fake{}, nil
}

func (in *instance) cutOffKafka() {
	in.kafkaDown.Store(true)
	in.store.FailLoad(errUnreachable)
	in.store.FailSave(errUnreachable)
}

func (in *instance) route(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	if in.rejects.Load() {
		return dst, &sink.Refusal{Reason: "null_key", ID: []byte("e9")}
	}
	return append(dst, make([]sink.Message, len(rows))...), nil
}

func (in *instance) Read(_ context.Context, entries []checkpoint.Parked, _ int, visit func([]parking.Letter) error) error {
	if in.kafkaDown.Load() {
		return errUnreachable
	}
	if entries[0].Next > 0 {
		return nil
	}
	return visit([]parking.Letter{{Entry: entries[0].ID, Message: &sink.Message{Topic: "orders", Key: []byte("7"), ID: []byte("e7")}, Next: 1}})
}

func (in *instance) ParkedEvents(_ context.Context, _ []checkpoint.Parked, visit func(string, []byte)) ([]string, error) {
	if in.kafkaDown.Load() {
		return nil, errUnreachable
	}
	visit("outbox", []byte("e7"))
	return nil, nil
}

func (*instance) Resumes(source.Position) (source.Position, bool) { return "", false }

func (*instance) Recover(ctx context.Context, _ source.Position, _ *fault.Error, progress func(pipeline.RecoveryProgress)) (bool, error) {
	progress(pipeline.RecoveryProgress{Step: "reading the tables", Captured: true})
	<-ctx.Done()
	return false, ctx.Err()
}

func newInstance(t *testing.T) *instance {
	t.Helper()
	in := &instance{Fake: sourcetest.NewFake(), t: t}
	at, err := in.Begin(t.Context(), database.First{})
	require.NoError(t, "begin", err)
	in.store.Put(checkpoint.Checkpoint{Name: "orders", Position: at, Parked: []checkpoint.Parked{
		{ID: "orders/7", Topic: "orders", Key: []byte("7"), Table: "outbox", Event: "e7", Reason: "too_large", Since: time.Now(), Events: 1},
	}})
	in.engine = pipeline.New(pipeline.Config{
		Name: "orders", Source: in, Positions: in, Store: &in.store, OpenSink: in.openSink, Route: in.route, DeadLetters: in, Recoverer: in,
		HoldOnStop: true, Log: zap.NewNop(), MaxParkedEntries: 10,
		BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 50, DrainTimeout: time.Second,
	})
	c := configtest.Load(t, "OUTBOXD_HTTP_TOKEN=canary-of-the-token")
	in.routes = admin.New(serverConfig(wiring.New(c), "v1", in.engine, http.NotFoundHandler(), activity.New(activity.Config{}), zap.NewNop())).Handler()
	return in
}

func (in *instance) start() *instance {
	done := make(chan error)
	go func() { done <- in.engine.Run(in.t.Context(), nil) }()
	in.t.Cleanup(func() { <-done })
	time.Sleep(time.Second)
	return in
}

// ask sends a request, and waits for half a minute at most. It is a POST if it has arguments.
func (in *instance) ask(path, arguments string) (code int, body string) {
	ctx, cancel := context.WithTimeout(in.t.Context(), 30*time.Second)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil)
	if arguments != "" {
		r = httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(`{"actor":"ann","arguments":`+arguments+`}`))
		r.Header.Set("Content-Type", "application/json")
	}
	r.Host = "localhost"
	r.Header.Set("Authorization", "Bearer canary-of-the-token")
	recorder := httptest.NewRecorder()
	in.routes.ServeHTTP(recorder, r)
	return recorder.Code, recorder.Body.String()
}

// In each state, each question gets a true answer or a refusal that says what to do. Each is put to a new instance.
func TestInstanceSaysOnlyWhatItKnows(t *testing.T) {
	t.Parallel()
	const (
		ok           = "" // the command succeeds, and the checkpoint shows it
		askTheActive = "Send the command to the active instance, last seen as"
		unread       = "has not read the current checkpoint"
		recovering   = "this instance is recovering"
		noEvent      = "publishing is not stopped at an event"
		notPaused    = "nothing to resume"
		resumeFirst  = "this instance is paused"
		queued       = "the command timed out in the queue"
		unfinished   = "the command has not finished yet"
		notYet       = "not paused yet"
		retried      = "the retry failed"
	)
	type answers struct{ list, show, release, drop, pause, resume, skip string }
	all := func(refusal string) answers {
		return answers{refusal, refusal, refusal, refusal, refusal, refusal, refusal}
	}
	for _, state := range []struct {
		name     string
		enter    func(*instance)
		ready    bool
		headline string // of the status and the page
		want     answers
	}{
		{"active", func(in *instance) { in.start() },
			true, "1 event is parked: event e7 in outbox is too large.", answers{ok, ok, ok, ok, ok, notPaused, noEvent}},
		{"standby", func(in *instance) { in.LoseLease(true); in.start() },
			true, "This instance is a standby", all(askTheActive)},
		{"standby that was active", func(in *instance) { in.start().LoseLease(true) },
			true, "This instance is a standby", all(askTheActive)},
		{"starting", func(in *instance) { in.databaseHangs.Store(true); in.start() },
			false, "Starting.", answers{unread, unread, queued, queued, notYet, unread, unread}},
		{"paused", func(in *instance) { in.start().ask("/actions/pause", "{}") },
			true, "Paused by ann", answers{ok, ok, resumeFirst, resumeFirst, "already paused", ok, noEvent}},
		{"held", func(in *instance) { in.rejects.Store(true); in.start().Append(time.Now(), new(int), "a") },
			false, "Publishing stopped", answers{ok, ok, ok, ok, ok, "was rejected", ok}},
		{"recovering", func(in *instance) { in.FailOpen(fault.Position(fault.CodePositionLost, "", nil, "gone")); in.start() },
			true, "Recovering a lost position", answers{recovering, recovering, recovering, recovering, ok, recovering, recovering}},
		{"cut off from the database", func(in *instance) { in.start().databaseDown.Store(true); in.LoseLease(false) },
			false, "The database is unreachable", answers{unread, unread, queued, queued, notYet, retried, unread}},
		{"paused, then cut off from the database", func(in *instance) {
			in.start().ask("/actions/pause", "{}")
			in.databaseDown.Store(true)
			in.LoseLease(false)
		}, false, "The database is unreachable", answers{unread, unread, queued, queued, unread, retried, unread}},
		{"cut off from Kafka", func(in *instance) { in.start().cutOffKafka(); in.Append(time.Now(), new(int), "a") },
			true, "The Kafka broker that holds the checkpoint is unreachable.", answers{ok, "refused", unfinished, unfinished, notYet, notPaused, noEvent}},
		{"started without Kafka", func(in *instance) { in.cutOffKafka(); in.start() },
			false, "Publishing is interrupted", answers{unread, unread, queued, queued, notYet, retried, unread}},
	} {
		inState := func(question string, ask func(*testing.T, *instance)) {
			t.Run(state.name+"/"+question, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					in := newInstance(t)
					state.enter(in)
					time.Sleep(10 * time.Second)
					ask(t, in)
				})
			})
		}

		inState("status", func(t *testing.T, in *instance) {
			for path, want := range map[string]bool{"/livez": true, "/readyz": state.ready, "/status": true, "/": true} {
				code, body := in.ask(path, "")
				expect.Equal(t, path+" answers 200", code == http.StatusOK, want)
				if (path == "/status" || path == "/") && !strings.Contains(body, state.headline) {
					t.Errorf("%s lacks %q: %.300s", path, state.headline, body)
				}
			}
			_, status := in.ask("/status", "")
			expect.Equal(t, "it says that it speaks only for itself", strings.Contains(status, "Only the active instance knows"), strings.HasPrefix(state.name, "standby"))
		})

		const entry = `{"id":"orders/7"}`
		lists := func(_ checkpoint.Checkpoint, body string) bool {
			return strings.Contains(body, "outboxd parked release")
		}
		unparked := func(c checkpoint.Checkpoint, _ string) bool { return len(c.Parked) == 0 }
		for _, command := range []struct {
			action, arguments, want string
			isDone                  func(saved checkpoint.Checkpoint, body string) bool
		}{
			{"parked-list", "", state.want.list, lists},
			{"parked-show?id=orders/7", "", state.want.show, lists},
			{"parked-release", entry, state.want.release, unparked},
			{"parked-drop", entry, state.want.drop, unparked},
			{"pause", "{}", state.want.pause, func(c checkpoint.Checkpoint, _ string) bool { return c.Paused != nil }},
			{"resume", "{}", state.want.resume, func(c checkpoint.Checkpoint, _ string) bool { return c.Paused == nil }},
			{"skip", `{"id":"e9"}`, state.want.skip, func(c checkpoint.Checkpoint, _ string) bool { return c.Refused == nil || c.Refused.Skip }},
		} {
			inState(command.action, func(t *testing.T, in *instance) {
				code, body := in.ask("/actions/"+command.action, command.arguments)
				if command.want != ok {
					if code == http.StatusOK || !strings.Contains(body, command.want) {
						t.Errorf("got %d %.330s\nwant a refusal with %q", code, body, command.want)
					}
					return
				}
				in.store.FailLoad(nil)
				saved, err := in.store.Load(t.Context())
				require.NoError(t, "load the checkpoint", err)
				if code != http.StatusOK || !command.isDone(saved, body) {
					t.Errorf("got %d %.330s\nwith the checkpoint %+v", code, body, saved)
				}
			})
		}
	}
}
