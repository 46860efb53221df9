package outboxd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// unreachable returns a configuration with its own sink and a database that refuses connections.
func unreachable(t *testing.T, env ...string) Config {
	return Config{
		SourceURL: "postgres://relay@127.0.0.1:1/shop", Checkpoint: "file:" + filepath.Join(t.TempDir(), "checkpoint"),
		Env:      append(env, "OUTBOXD_HTTP_ADDR=off"),
		OpenSink: func(context.Context) (sink.Sink, error) { return &sinktest.Fake{}, nil },
	}
}

func TestFieldsOverrideEnvWhichOverridesDefaults(t *testing.T) {
	t.Parallel()
	c := Config{
		Name: "field", SourceURL: "postgres://relay@127.0.0.1:1/shop", Tables: []string{"a", "b"}, Brokers: []string{"127.0.0.1:1", "127.0.0.1:2"},
		Env:      []string{"OUTBOXD_NAME=env", "OUTBOXD_START=now", "HOME=/"},
		Defaults: []string{"OUTBOXD_START=resume", "OUTBOXD_ON_STOP=hold"},
	}
	got, _, err := config.Load(c.env(), c.Defaults...)
	if err != nil {
		t.Fatal(err)
	}
	if got.Name != "field" || got.Start != "now" || got.OnStop != "hold" || len(got.Tables) != 2 || len(got.Kafka.Brokers) != 2 {
		t.Errorf("name %q, start %q, on stop %q, tables %v, brokers %v", got.Name, got.Start, got.OnStop, got.Tables, got.Kafka.Brokers)
	}
}

func TestOwnSinkRejectsOptionsThatNeedKafka(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"OUTBOXD_DELIVERY=exactly-once", "OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_ON_LOST_POSITION=recover"} {
		if _, err := New(unreachable(t, setting)); !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "OpenSink") {
			t.Errorf("%s: got %v, want config_invalid that names OpenSink", setting, err)
		}
	}
}

func TestRunEndsOnCancelOrAbortAndRunsOnce(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"cancel", "abort"} {
		c, err := New(unreachable(t))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- c.Run(ctx) }()
		if how == "cancel" {
			cancel()
		} else {
			c.Abort()
		}
		if err := <-result; err != nil || c.Status().State != Stopped {
			t.Errorf("%s: Run = %v, state %s", how, err, c.Status().State)
		}
		if err := c.Run(ctx); err == nil {
			t.Errorf("%s: a second Run succeeded", how)
		}
		cancel()
	}
}

func TestStatesMatchTheEngine(t *testing.T) {
	t.Parallel()
	for public, internal := range map[State]pipeline.State{
		Starting: pipeline.Starting, Standby: pipeline.Standby, Active: pipeline.Active, Waiting: pipeline.Waiting,
		Draining: pipeline.Draining, Paused: pipeline.Paused, Held: pipeline.Held, Stopped: pipeline.Stopped,
	} {
		if string(public) != string(internal) {
			t.Errorf("state %q is %q in the engine", public, internal)
		}
	}
}

func TestOwnSinkIsNotBlamedForOtherSettings(t *testing.T) {
	t.Parallel()
	if _, err := New(unreachable(t, "OUTBOXD_START=OUTBOXD_SINK")); !fault.Is(err, fault.CodeConfig) || strings.Contains(err.Error(), "OpenSink") {
		t.Errorf("got %v, want config_invalid that does not name OpenSink", err)
	}
}

func TestStatusIsStoppedAfterFailedStartup(t *testing.T) {
	t.Parallel()
	cfg, notADirectory := unreachable(t), filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notADirectory, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg.Checkpoint = "file:" + filepath.Join(notADirectory, "checkpoint")
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	err = c.Run(t.Context())
	if s := c.Status(); err == nil || s.State != Stopped || !errors.Is(s.Err, err) {
		t.Errorf("Run = %v; state %s, error %v", err, s.State, s.Err)
	}
}
