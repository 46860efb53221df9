package app

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/server/control"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

func TestMappingIsLoggedOncePerSchema(t *testing.T) {
	t.Parallel()
	log, seen := logs()
	validate, err := routing.TableValidator(configtest.Load(t), logMapping(log))
	if err != nil {
		t.Fatal(err)
	}
	column := func(names ...string) *source.Table {
		table := &source.Table{Schema: "public", Name: "outbox"}
		for _, n := range names {
			table.Columns = append(table.Columns, source.Column{Name: n})
		}
		return table
	}
	for range 2 {
		if err := validate(column("id", "aggregate_id", "payload")); err != nil {
			t.Fatal(err)
		}
	}
	if n := seen.FilterMessage("table").Len(); n != 1 {
		t.Errorf("logged %d times", n)
	}
	if err := validate(column("id", "payload")); err != nil {
		t.Fatal(err)
	}
	if n := seen.FilterLevelExact(zap.WarnLevel).Len(); n != 1 {
		t.Errorf("%d warnings that the event id is the key", n)
	}
	if err := validate(column("id")); !fault.Is(err, fault.CodeTableUnusable) {
		t.Errorf("a table without payload: %v", err)
	}
}

func TestUnknownSourceAndSinkAreRejected(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	c.Source.Scheme = "sqlite"
	c.Sink = "pigeon"
	if _, err := wiring.New(c).NewDatabase(nil, zap.NewNop()); err == nil {
		t.Error("a source was built")
	}
	if _, err := openSink(wiring.New(c), nil, Options{Log: zap.NewNop()}); err == nil {
		t.Error("a sink was built")
	}
}

// fullDisk accepts a limited number of bytes.
type fullDisk struct {
	bytes.Buffer
	room int
}

func (d *fullDisk) Write(b []byte) (int, error) {
	n := min(d.room, len(b))
	d.room -= n
	d.Buffer.Write(b[:n])
	if n < len(b) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

// An event that is resent after a partial write starts on a new line.
func TestStdoutAfterAFullDisk(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	c.Sink = "stdout"
	disk := &fullDisk{}
	open, err := openSink(wiring.New(c), nil, Options{Stdout: disk, Log: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	var last error
	for _, room := range []int{10, 0, 1, 1 << 20} {
		disk.room = room
		s, err := open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			s.Publish(t.Context(), []sink.Message{{Topic: "orders"}}, func(err error) { last = err })
		}
	}
	if last != nil {
		t.Fatalf("the last event failed: %v", last)
	}
	lines := strings.Split(disk.String(), "\n")
	if len(lines) != 4 {
		t.Fatalf("got %d lines, want 4:\n%s", len(lines), disk.String())
	}
	if want := `{"topic":"`; lines[0] != want {
		t.Errorf("partial line = %q, want %q", lines[0], want)
	}
	for _, line := range lines[1:3] {
		if !json.Valid([]byte(line)) {
			t.Errorf("line %q is not valid JSON", line)
		}
	}
}

// A stop is clean while the connector still waits for the database, or for the brokers that hold the checkpoint.
// So is an abort, because no event is in flight.
func TestRunStopsCleanlyBeforeConnecting(t *testing.T) {
	t.Parallel()
	const mysql = "OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop"
	for name, env := range map[string][]string{
		"file":             nil,
		"topic":            {"OUTBOXD_CHECKPOINT=kafka:checkpoints"},
		"topic on MySQL":   {"OUTBOXD_CHECKPOINT=kafka:checkpoints", mysql},
		"marking":          {"OUTBOXD_MARK_DELIVERED=sent = true"},
		"marking on MySQL": {"OUTBOXD_MARK_DELIVERED=sent = true", mysql},
		"purging": {
			"OUTBOXD_PURGE_AFTER=7d",
			"OUTBOXD_MAINTENANCE_URL=postgres://purger@127.0.0.1:1/shop?lock_timeout=1s",
		},
	} {
		for _, how := range []string{"stop", "abort"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				c := configtest.Load(t, append([]string{"OUTBOXD_HTTP_ADDR=127.0.0.1:0"}, env...)...)
				log, seen := logs()
				conn, err := New(c, Options{Log: log})
				if err != nil {
					t.Fatal(err)
				}

				stop := make(chan struct{})
				close(stop)
				ctx, abort := context.WithCancel(t.Context())
				defer abort()
				if how == "abort" {
					abort()
				}
				expect.NoError(t, "Run", conn.Run(ctx, stop))
				expect.Equal(t, `"stopped" lines in the log`, seen.FilterMessage("stopped").Len(), 1)
			})
		}
	}
}

func TestServerAcceptsOnlyConfiguredHosts(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_HTTP_ADDR=127.0.0.1:0", "OUTBOXD_HTTP_HOSTS=relay.example")
	log, seen := logs()
	conn, err := New(c, Options{Log: log})
	if err != nil {
		t.Fatal(err)
	}
	shut, err := control.Serve(wiring.New(c), "", conn.engine, &conn.brokers, conn.metrics, conn.activity, log, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer shut()
	address := seen.FilterMessage("listening").All()[0].ContextMap()["address"].(string)
	for host, want := range map[string]int{"relay.example": http.StatusOK, "other.example": http.StatusForbidden} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/status", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		response, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s: %d", host, response.StatusCode)
		}
	}
}

func TestLogger(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	log := NewLogger(&out, "warn", "json")
	log.Info("quiet")
	log.Warn("loud", zap.Duration("d", time.Second))
	if strings.Contains(out.String(), "quiet") {
		t.Errorf("output %q has an entry below the level", &out)
	}
	for _, want := range []string{`"msg":"loud"`, `"d":"1s"`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output %q lacks %q", &out, want)
		}
	}
	out.Reset()
	NewLogger(&out, "", "console").Info("shown")
	if s := out.String(); !strings.Contains(s, "INFO\tshown") {
		t.Error(s)
	}
}

func logs() (*zap.Logger, *observer.ObservedLogs) {
	core, seen := observer.New(zap.DebugLevel)
	return zap.New(core), seen
}
