// Package control connects a running engine to the HTTP server of package admin. It describes the engine's state as an
// admin.Instance, watches whether the brokers respond, and executes the operator commands that need a running instance:
// pause, resume, skip, and those for parked events.
package control

import (
	"context"
	"net/http"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/activity"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/server/metrics"
	"github.com/outboxd/outboxd/internal/wiring"
)

// Serve starts the HTTP server, unless OUTBOXD_HTTP_ADDR is off. addFindings adds what the accounting has noticed,
// and may be nil.
func Serve(
	p *wiring.Parts,
	version string,
	e *pipeline.Engine,
	brokers *BrokerWatch,
	m *metrics.Metrics,
	recent *activity.Recorder,
	log *zap.Logger,
	addFindings func(*admin.Instance),
) (shutdown func(), err error) {
	if p.HTTPAddr == "" {
		return func() {}, nil
	}

	log = log.Named("http")
	cfg := serverConfig(p, version, e, m.Handler(), recent, log)
	observed := cfg.Instance
	cfg.Instance = func() admin.Instance {
		in := observed()
		brokers.addTo(&in)
		if addFindings != nil {
			addFindings(&in)
		}
		return in
	}
	s := admin.New(cfg)
	addr, err := s.Start(p.HTTPAddr)
	if err != nil {
		return nil, err
	}
	log.Info("listening", zap.Stringer("address", addr))

	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			log.Debug("shutdown failed", zap.Error(err))
		}
	}, nil
}

func serverConfig(
	p *wiring.Parts,
	version string,
	e *pipeline.Engine,
	metrics http.Handler,
	recent *activity.Recorder,
	log *zap.Logger,
) admin.Config {
	c, fixes := p.Config, parkedFixes{e, p.Cluster()}
	return admin.Config{
		Instance:    func() admin.Instance { return observe(c, version, e, recent) },
		ParkedFix:   fixes.first,
		Activity:    recent.Snapshot,
		Source:      c.Source.MaskedURL,
		Sink:        describeSink(c),
		Tables:      describeTables(c),
		Delivery:    c.Delivery,
		ViewToken:   c.HTTPViewToken,
		ActionToken: c.HTTPToken,
		Actions:     append(actions(c, e, fixes, log), finishedLettersAction(p)),
		Metrics:     metrics,
		Hosts:       c.HTTPHosts,
		Log:         log,
	}
}

func describeTables(c *config.Config) (tables []string) {
	for _, t := range c.Tables {
		tables = append(tables, t.String())
	}
	if prefix := c.Postgres.MessagePrefix; prefix != "" {
		tables = append(tables, "messages with the prefix "+prefix)
	}
	return tables
}

func describeSink(c *config.Config) string {
	if c.PublishesToKafka() {
		return "kafka " + strings.Join(c.Kafka.Brokers, ",")
	}
	return c.Sink
}

func observe(c *config.Config, version string, e *pipeline.Engine, recent *activity.Recorder) admin.Instance {
	in := admin.Instance{
		Status:       e.Status(),
		Name:         c.Name,
		Version:      version,
		HideKeys:     c.HideKeys,
		PauseWarning: pauseWarning(c),
	}
	in.Err = command.ErrorForSink(c, in.Err)
	in.FixForSink = func(fix fault.Advice) fault.Advice { return command.FixForSink(c, fix) }
	in.RetentionFix = retentionFix(c, in.Retention)
	in.Positions = describePositions(in.Status)
	in.Snapshot = e.Positions.SnapshotProgress()
	if c.PublishesToKafka() {
		in.MaxEventBytes = c.Kafka.MaxMessageBytes
	}
	if event := in.StoppedAt; event != nil {
		in.StoppedAtSize = recent.EventSize(event.Tx, event.Row)
	}
	return in
}

func describePositions(s pipeline.Status) admin.Positions {
	return admin.Positions{
		Read:        string(s.Read),
		Settled:     string(s.Settled),
		Saved:       string(s.Saved),
		ReadText:    wiring.DescribePosition(s.Read),
		SettledText: wiring.DescribePosition(s.Settled),
		SavedText:   wiring.DescribePosition(s.Saved),
	}
}
