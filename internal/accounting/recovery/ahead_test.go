package recovery

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// parkedLetters is a dead-letter topic in which the events with these ids are parked.
type parkedLetters struct {
	noLetters
	ids []int
}

func (parkedLetters) Extend(context.Context, []checkpoint.Parked) ([]checkpoint.Parked, error) {
	return []checkpoint.Parked{{ID: "topic", Whole: true}}, nil
}

func (l parkedLetters) ParkedEvents(_ context.Context, _ []checkpoint.Parked, visit func(string, []byte)) ([]string, error) {
	for _, id := range l.ids {
		visit(accountingtest.Outbox.String(), []byte(strconv.Itoa(id)))
	}
	return nil, nil
}

// rewrittenTopic is a World whose topic has the records that were published at these offsets. With nil, it is deleted.
type rewrittenTopic struct {
	*accountingtest.World
	offsets []int
}

func (r rewrittenTopic) Extents(ctx context.Context, topics []string, _ time.Time) ([]kafkaconn.Extent, []string, error) {
	if r.offsets == nil {
		return nil, topics, nil
	}
	extents, _, err := r.World.Extents(ctx, topics, time.Time{})
	extents[0].Stable, extents[0].End = int64(len(r.offsets)), int64(len(r.offsets))
	return extents, nil, err
}

func (r rewrittenTopic) ReadRetained(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) error {
	if len(extents) == 0 {
		return nil
	}
	var published []kafkaconn.Record
	all, _, _ := r.World.Extents(ctx, nil, time.Time{})
	err := r.World.ReadRetained(ctx, all, func(record *kafkaconn.Record) error {
		published = append(published, *record)
		return nil
	}, nil)
	for i, offset := range r.offsets {
		record := published[offset]
		record.Offset = int64(i)
		err = cmp.Or(err, visit(&record))
	}
	return err
}

// deliverWithSettings is World.Deliver for a new connector that records today's settings, but to another place
// unless that is "".
func deliverWithSettings(t *testing.T, w *accountingtest.World, place string) {
	t.Helper()
	saved, err := w.Store.Load(t.Context())
	must(t, err)
	today := connectorOf(w).Today
	if place != "" {
		settings := today.Settings(w.Table)
		settings.Place = place
		today.Settings = func(*source.Table) evidence.Settings { return settings }
	}
	recorder := evidence.NewRecorder(evidence.RecorderConfig{
		Counted: routing.CountedColumns(w.Config), Today: today, Log: zap.NewNop(),
		Validated: func() []*source.Table { return []*source.Table{w.Table} },
	})
	defer recorder.Close()
	recorder.Load(saved, true)
	recorder.Resume(t.Context(), saved.Position, false, false)

	first := saved.Position
	w.Deliver()
	saved, err = w.Store.Load(t.Context())
	must(t, err)
	must(t, w.ScanLog(t.Context(), first, "", func(rows []source.Row) error {
		recorder.Count(t.Context(), rows, saved.Position)
		return nil
	}))
	recorder.SaveTo(&saved)
	must(t, w.Store.Save(t.Context(), saved))
}

// The connector has read the events 1 to 5 of one aggregate, except for those that have bypassed the log.
func TestWhichRowsGoAheadOfTheParkedEvents(t *testing.T) {
	t.Parallel()
	empty := []int{}
	for name, c := range map[string]struct {
		parked, bypassed []int
		records          []int // as rewrittenTopic.offsets
		place            string
		choices          Choices
		ahead, overtaken int64
	}{
		"the topic is empty":             {parked: []int{4, 5}, records: empty, ahead: 3},
		"it has lost its end":            {parked: []int{4, 5}, records: []int{0}, ahead: 2},
		"it has yet to be created":       {parked: []int{4, 5}, ahead: 3},
		"consent to reorder is not used": {parked: []int{4, 5}, choices: Choices{AllowReorder: true}, ahead: 3},
		"it has a newer record":          {parked: []int{5}, records: []int{3}, ahead: 3, overtaken: 3},
		"a parked event precedes one":    {parked: []int{2, 5}, records: empty, ahead: 1, overtaken: 2},
		"one was never published":        {parked: []int{5}, bypassed: []int{3}, records: empty, ahead: 2, overtaken: 2},
		"they went to another topic":     {parked: []int{4, 5}, records: empty, place: "other", choices: Choices{AllMissing: true}, overtaken: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			for id := 1; id <= 5; id++ {
				if slices.Contains(c.bypassed, id) {
					w.InsertUnlogged(id)
				} else {
					w.Insert(id)
				}
			}
			deliverWithSettings(t, w, c.place)

			j := automaticJob(w)
			j.mode, j.Choices, j.Dir = commandMode, c.choices, t.TempDir()
			j.Letters, j.Kafka = parkedLetters{ids: c.parked}, rewrittenTopic{w, c.records}
			stored, err := command.InspectStore(t.Context(), w.Store, w.Config)
			must(t, err)
			d, err := diagnose(t.Context(), j, stored)
			must(t, err)
			plan, err := decide(t.Context(), newPlanner(j, d))
			if plan == nil {
				t.Fatal(err)
			}
			defer plan.gap.plan.Close()
			expect.Equal(t, "rows that go ahead", plan.gap.selector.Ahead, c.ahead)
			expect.Equal(t, "overtaken rows", plan.gap.Overtaken.Count, c.overtaken)
			expect.Equal(t, "it asks", fault.Is(err, fault.CodeDecisionNeeded), c.overtaken > 0 && !c.choices.AllowReorder)

			err = (&executor{job: j, gap: plan.gap}).requireAheadTopics()
			expect.Equal(t, "it needs the topic", fault.Is(err, fault.CodeSetupNeeded), c.records == nil && c.ahead > 0)
		})
	}
}
