package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

const (
	// expiryTimeout limits the search for a row that is too old for its topic.
	expiryTimeout = 5 * time.Second
	// maxExpiryTables is how many tables that search opens. It samples only the first few that have rows.
	maxExpiryTables = 20
)

// expiringRows returns a failure if a snapshot would publish a record that Kafka deletes on arrival. It looks at samples,
// and ignores errors, because the engine rejects any such row that this misses. But by then the first start has been made.
func (s newStart) expiringRows(ctx context.Context, p *wiring.Parts) []preflight.Result {
	if !p.PublishesToKafka() || p.StartMode() != source.StartSnapshot {
		return nil
	}
	var dated []string
	for _, t := range s.tables {
		if event, _ := p.EventOf(t.Schema, t.Name); event.Columns.Timestamp != "" && len(dated) < maxExpiryTables {
			dated = append(dated, t.String())
		}
	}
	if len(dated) == 0 {
		return nil
	}
	router, err := routing.NewRouter(p.Config)
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	search := expirySearch{parts: p, router: router, retentions: kafka.NewRetentions(p.SinkConfig())}
	db, err := p.NewLister(dated, zap.NewNop())
	if err != nil {
		return nil
	}
	samples, _ := db.SampleRows(ctx, func(*source.Table) string { return "" })
	for _, sample := range samples {
		found := search.among(ctx, slices.Concat(sample.Oldest, sample.Recent))
		if found != nil && p.Snapshot.Where != "" {
			found = search.amongSelected(ctx, sample.Table())
		}
		if found != nil {
			return found
		}
	}
	return nil
}

// expirySearch looks for a row that is too old for its topic. Its methods return a failure for the first, or nil.
type expirySearch struct {
	parts      *wiring.Parts
	router     *transform.Router
	retentions *kafka.Retentions
}

func (s expirySearch) among(ctx context.Context, rows []source.Row) []preflight.Result {
	now := time.Now()
	for _, row := range rows {
		if !s.router.Selects(&row) {
			continue
		}
		messages, err := s.router.Route([]source.Row{committedAt(row, now)}, nil)
		if err != nil {
			continue
		}
		if refusal := s.retentions.Check(ctx, &messages[0]); refusal != nil {
			_, prefix := s.parts.EventOf(row.Table.Schema, row.Table.Name)
			return []preflight.Result{preflight.Fail(retentionCheck,
				fmt.Sprintf("the snapshot cannot publish event %q of %s: %s", cmdline.EventID(messages[0].ID), row.Table, refusal.Detail),
				refusal.FullAdvice(),
				fault.Do("Or set %sCOLUMN_TIMESTAMP=none, so that the snapshot's records get the current time.", prefix))}
		}
	}
	return nil
}

var errFound = errors.New("a row was found")

// amongSelected reads the rows of a table that OUTBOXD_SNAPSHOT_WHERE selects, of which a sample may have none.
func (s expirySearch) amongSelected(ctx context.Context, t *source.Table) (found []preflight.Result) {
	db, err := s.parts.NewLister([]string{t.String()}, zap.NewNop())
	if err != nil {
		return nil
	}
	selected := database.Listing{Where: s.parts.Snapshot.Where, Transient: true, Columns: routing.IDColumns(s.parts.Config)}
	_ = db.List(ctx, selected, func(listed []database.Listed) error {
		for i := range listed {
			if found = s.among(ctx, []source.Row{listed[i].Row}); found != nil {
				return errFound
			}
		}
		return nil
	})
	return found
}

// addExpiring adds the result of expiringRows, in place of the warnings that a table's newest row is too old.
func (all *report) addExpiring(failures []preflight.Result) {
	if len(failures) > 0 {
		*all = slices.DeleteFunc(*all, func(r preflight.Result) bool { return r.ID == retentionCheck })
		all.add(failures...)
	}
}
