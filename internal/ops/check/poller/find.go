package poller

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// The limits of the search for a poller's records.
const (
	findTimeout = 10 * time.Second
	maxTopics   = 50
	tailRecords = 20_000 // of all partitions, but each gets between the next two
	minTail     = 300
	maxTail     = 3000
)

// Log logs the warnings about a poller before a first position is created, and returns all that it has found.
func Log(ctx context.Context, p *wiring.Parts, db database.Database, log *zap.Logger) Report {
	if p.StartMode() == source.StartResume {
		return Report{}
	}
	timeout := findTimeout
	if p.StartTimeout > 0 {
		timeout = min(timeout, p.StartTimeout/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	samples, _ := db.SampleRows(ctx, SortBy(p.Config)) // publishing needs no SELECT privilege
	found := Find(ctx, p, db, samples, false)
	for _, r := range found.Results() {
		if r.Status != preflight.StatusOK {
			preflight.Log(log, r)
		}
	}
	return found
}

// Find is Examine with the configured servers.
func Find(ctx context.Context, p *wiring.Parts, db database.Database, samples []database.RowSample, showPayload bool) Report {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	conn := p.Cluster()
	readTails := func(ctx context.Context, topics []string, visit func(*kafkaconn.Record) error) (map[string]Topic, error) {
		extents, _, err := conn.Extents(ctx, topics[:min(len(topics), maxTopics)], time.Time{})
		if err != nil {
			return nil, err
		}
		read := map[string]Topic{}
		for i, e := range extents {
			read[e.Topic] = Topic{Partitions: read[e.Topic].Partitions + 1, Used: read[e.Topic].Used || e.End > 0}
			extents[i] = e.From(e.Stable - int64(min(max(tailRecords/len(extents), minTail), maxTail)))
		}
		return read, conn.ReadRetained(ctx, extents, visit, func(kafkaconn.Extent) {})
	}
	tryMark := func(ctx context.Context, t *source.Table, assignment string) error {
		session, err := db.Maintain(ctx, nil)
		if err != nil {
			return err
		}
		defer session.Close()
		for _, maintained := range session.Tables() {
			if maintained.Table().String() == t.String() {
				return TryMarking(ctx, p.Config, maintained, assignment)
			}
		}
		return nil
	}
	return Examine(ctx, p.Config, samples, Servers{ReadTails: readTails, TryMark: tryMark}, showPayload)
}

// TryMarking validates an assignment, and changes no row.
func TryMarking(ctx context.Context, c *config.Config, t database.MaintainedTable, assignment string) error {
	mapped, err := routing.MappedColumns(c, t.Table())
	if err == nil {
		_, err = t.Marker(ctx, assignment, mapped)
	}
	return err
}
