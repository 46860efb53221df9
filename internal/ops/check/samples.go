package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// maxSampledTopics is how many topics of the recent rows are checked, besides that of the newest.
const maxSampledTopics = 10

// sampleRows reads the recent rows if the next start is the first. A connector that is running has tried them already.
// The preview reports an error.
func sampleRows(ctx context.Context, c *config.Config, db database.Database, state storeState) []database.RowSample {
	isFirst := errors.Is(state.loadErr, checkpoint.ErrNone) || (state.loadErr == nil && state.saved.Intent())
	if !isFirst {
		return nil
	}
	return sampleFirstRows(ctx, c, db)
}

func sampleFirstRows(ctx context.Context, c *config.Config, db database.Database) []database.RowSample {
	if c.StartMode() == source.StartResume {
		return nil
	}
	samples, _ := db.SampleRows(ctx, poller.SortBy(c))
	return samples
}

func recentRows(samples []database.RowSample) (rows []source.Row) {
	for _, s := range samples {
		rows = append(rows, s.Recent...)
	}
	return rows
}

// addPoller adds what was found about a poller. If the first start would refuse the existing rows, the poller's settings
// become the fix of that failure. What a comparison of records has measured replaces the guesses from columns' names.
func (all *report) addPoller(c *config.Config, tables []*source.Table, found poller.Report) {
	for _, t := range tables {
		if settled := found.Settled[t.String()]; settled != nil {
			all.add(mappingResult(c, settled, t))
		}
	}
	for i, r := range *all {
		if (r.ID == pgFirstStartCheck || r.ID == mysqlFirstStartCheck) && found.Advise(r.Err) {
			(*all)[i] = preflight.Failed(r.ID, r.Err)
			found.Start = nil
		}
	}
	all.add(found.Results()...)
}

// tryRecentRows finds what a preview of each table's newest row cannot: a kind of event that would be rejected, or
// whose topic is not ready. It does not encode for a Schema Registry.
func tryRecentRows(ctx context.Context, p *wiring.Parts, samples []database.RowSample, checkTopic topicChecker) (results []preflight.Result) {
	router, err := routing.NewRouter(p.Config)
	if err != nil {
		return nil // Run has already reported it
	}
	now := time.Now()
	var topics []string
	for _, s := range samples {
		var refusals []*sink.Refusal
		for _, row := range s.Recent {
			if !router.Selects(&row) {
				continue
			}
			messages, err := router.Route([]source.Row{committedAt(row, now)}, nil)
			refusal, _ := errors.AsType[*sink.Refusal](err)
			if err == nil && p.PublishesToKafka() {
				refusal = kafka.Validate(p.SinkConfig(), &messages[0])
			}
			if refusal == nil {
				refusal = delayRefusal(p.Config, row, now)
			}
			switch {
			case refusal != nil:
				refusals = append(refusals, refusal)
			case err == nil && p.PublishesToKafka() && len(topics) < maxSampledTopics && !slices.Contains(topics, messages[0].Topic):
				topics = append(topics, messages[0].Topic)
				results = append(results, topicProblems(checkTopic(ctx, &messages[0]))...)
			}
		}
		if len(refusals) > 0 && len(s.Recent) > 1 {
			results = append(results, rejectedRows(p.Config, s, refusals))
		}
	}
	return results
}

// topicProblems returns the results that are about a missing topic or ACL, as warnings: the row may be an old one.
func topicProblems(results []preflight.Result) (problems []preflight.Result) {
	for _, r := range results {
		if !passed(r) && r.Subject() != "" {
			r.Status = preflight.StatusWarn
			problems = append(problems, r)
		}
	}
	return problems
}

// rejectedRows describes the recent rows of a table that cannot be published, by the newest of them.
func rejectedRows(c *config.Config, s database.RowSample, refusals []*sink.Refusal) preflight.Result {
	newest := refusals[0]
	_ = forOneTenant(c, s.Table(), newest) // it changes the refusal
	r := preflight.Warn(previewCheck, fmt.Sprintf("%d of %d recent rows of %s would be rejected: %s",
		len(refusals), len(s.Recent), s.Table(), newest.Detail))
	if newest.Reason == transform.ReasonNullKey && len(refusals) < len(s.Recent) {
		r.Add(fault.Do("If each kind of event has a key of its own, keep their order with a column for it; see %s",
			cmdline.Manual("migrate/polling-relay.md#the-key")))
	}
	r.Add(newest.FullAdvice().Fix.Advice())
	return r
}
