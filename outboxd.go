// Package outboxd runs an outbox connector inside a Go program. The outboxd command is built on it.
//
// A connector reads committed inserts from a Postgres or MySQL outbox table and publishes them, in order within each
// aggregate, to Kafka or to a [sink.Sink] that you provide. It has the same settings, defaults and guarantees as the
// daemon. See docs/reference/embedding.md.
package outboxd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink"
)

// Config configures a Connector. The first five fields are shorthands for common settings; a non-zero field replaces
// that variable in Env. The process environment is not read unless you pass it in Env.
type Config struct {
	Name       string   // OUTBOXD_NAME
	SourceURL  string   // OUTBOXD_SOURCE_URL
	Tables     []string // OUTBOXD_TABLES
	Brokers    []string // OUTBOXD_KAFKA_BROKERS
	Checkpoint string   // OUTBOXD_CHECKPOINT: "file:PATH" or "kafka:TOPIC"

	// Env holds any of the settings in docs/reference/configuration.md, as "OUTBOXD_NAME=value". Entries without the
	// OUTBOXD_ prefix are ignored, so os.Environ() can be passed as it is.
	Env []string
	// Defaults has the same form as Env and applies to settings that Env leaves unset, like the daemon's --env-file.
	Defaults []string

	// OpenSink, if set, replaces the sink that OUTBOXD_SINK selects. It is called each time the connector starts to
	// publish, including after a sink has failed; the connector closes each sink. Delivery is at least once.
	// The options that need Kafka as the sink, exactly-once delivery and dead letters, are not available.
	OpenSink func(context.Context) (sink.Sink, error)

	Logger  *zap.Logger // nil discards the log; OUTBOXD_LOG_LEVEL and OUTBOXD_LOG_FORMAT do not apply
	Stdout  io.Writer   // receives the events when OUTBOXD_SINK is stdout; nil means os.Stdout
	Version string      // of your program, shown in the status and metrics
	Commit  string      // of your program, shown in the metrics
}

// env returns Env with the shorthand fields appended. The last entry for a name wins.
func (c *Config) env() []string {
	env := slices.Clone(c.Env)
	set := func(name, value string) {
		if value != "" {
			env = append(env, config.Prefix+name+"="+value)
		}
	}
	set("NAME", c.Name)
	set("SOURCE_URL", c.SourceURL)
	set("TABLES", strings.Join(c.Tables, ","))
	set("KAFKA_BROKERS", strings.Join(c.Brokers, ","))
	set("CHECKPOINT", c.Checkpoint)
	if c.OpenSink != nil {
		// Nothing is written to stdout. The value selects the defaults and restrictions of a sink other than Kafka.
		set("SINK", "stdout")
	}
	return env
}

// Connector publishes one database's outbox. Its methods are safe for concurrent use.
type Connector struct {
	app     *app.Connector
	aborted <-chan struct{}
	abort   func()
	started atomic.Bool
	result  atomic.Pointer[result] // nil until Run returns
}

// result is when and how Run ended.
type result struct {
	at  time.Time
	err error
}

// New validates the configuration and returns a connector that is ready to run. It opens no connection.
// An invalid configuration is reported as a fault that lists every problem; use fault.As to inspect it.
func New(c Config) (*Connector, error) {
	options := app.Options{OpenSink: c.OpenSink, Stdout: c.Stdout, Log: c.Logger, Version: c.Version, Commit: c.Commit}
	if options.Log == nil {
		options.Log = app.NewLogger(io.Discard, "warn", "") // the status page still shows warnings
	}
	if options.Stdout == nil {
		options.Stdout = os.Stdout
	}

	settings, warnings, err := config.Load(c.env(), c.Defaults...)
	for _, w := range warnings {
		options.Log.Warn("configuration", zap.String("variable", w.Name), zap.String("found", w.Text))
	}
	if err != nil {
		// The error may blame a setting that the caller never made, because Config.env has added it.
		if c.OpenSink != nil && settings.NeedsKafkaSink() {
			return nil, fmt.Errorf("%w (Config.OpenSink has the restrictions of OUTBOXD_SINK=stdout)", err)
		}
		return nil, err
	}

	connector, err := app.New(settings, options)
	if err != nil {
		return nil, err
	}
	aborted := make(chan struct{})
	return &Connector{app: connector, aborted: aborted, abort: sync.OnceFunc(func() { close(aborted) })}, nil
}

// Run publishes events until ctx ends. It then waits up to OUTBOXD_DRAIN_TIMEOUT for the events in flight, saves the
// checkpoint and returns nil. If some are still unacknowledged, the error has the code drain_incomplete and the next
// run publishes them again. Run also serves the status page, metrics and commands on OUTBOXD_HTTP_ADDR, unless that
// is "off".
//
// Run retries temporary failures itself. When an operator has to act, its error wraps a *fault.Error.
// It can be called only once; create another Connector to start again from the checkpoint.
func (c *Connector) Run(ctx context.Context) error {
	if c.started.Swap(true) {
		return errors.New("outboxd: Run was already called on this Connector")
	}

	// When the context running ends, the connector stops reading and drains: it waits for the events in flight. When
	// the context draining ends, it gives up on those. The end of ctx cancels only the first, and Abort cancels both.
	running, stop := context.WithCancel(ctx)
	draining, abortDrain := context.WithCancel(context.WithoutCancel(ctx))
	defer abortDrain()
	go func() {
		select {
		case <-c.aborted:
		case <-draining.Done():
		}
		stop()
		abortDrain()
	}()

	err := c.app.Run(draining, running.Done())
	c.result.Store(&result{at: time.Now(), err: err})
	return err
}

// Abort ends Run as if the drain had timed out. No event is lost. Abort does not wait for Run to return, and also
// applies to a Run that has not started yet.
func (c *Connector) Abort() { c.abort() }
