// Package deliverytest has an outbox table, its log and its topic in memory, so that the commands' decisions can be
// tested without servers.
package deliverytest

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// Outbox is the table of a World.
var Outbox = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
	{Name: "id", Type: "int8", Kind: source.Number},
	{Name: "aggregate_type", Type: "text"},
	{Name: "aggregate_id", Type: "text"},
	{Name: "payload", Type: "text"},
	{Name: "created_at", Type: "timestamp", Kind: source.Time, NotNull: true},
}}

// World is a stopped connector that has started on an empty table. It also acts as that connector's database and as its
// Kafka cluster, both in memory. It is not safe for concurrent use.
type World struct {
	*sourcetest.Fake // grants the lease
	Config           *config.Config
	Store            components.Store
	// Key is the table's sort key. A listing sorts by the id, and all its rows tie if Key.Basis is sortkey.None.
	Key sortkey.Key
	// Age backdates the rows that are inserted from now on.
	Age time.Duration

	t       *testing.T
	table   []source.Listed
	log     []source.Row
	read    int                // the checkpoint is after this many rows of the log
	lost    bool               // the log after the checkpoint cannot be read
	facts   []evidence.Fact    // what the checkpoint records about the table, such as its start
	records []kafkaconn.Record // of the topic
	expired int                // this many of the first records are deleted

	expiresDuringRead int // the value of expired after the next read's first record
}

// NewWorld returns a World with the settings of env, as configtest.Load takes them.
func NewWorld(t *testing.T, env ...string) *World {
	t.Helper()
	c := configtest.Load(t, env...)
	w := &World{
		Fake:   sourcetest.NewFake(),
		Config: c,
		Store:  components.NewStore(c, zap.NewNop()),
		Key:    sortkey.Key{Basis: sortkey.Counter, Name: `"id"`, Unique: true},
		t:      t,
		facts:  []evidence.Fact{evidence.Started{Table: Outbox.String()}},
	}
	w.Deliver()
	return w
}

// Insert commits an event of one aggregate for each id.
func (w *World) Insert(ids ...int) {
	for _, id := range ids {
		w.InsertUnlogged(id)
		w.log = append(w.log, w.table[len(w.table)-1].Row)
	}
}

// InsertUnlogged adds a row to the table, and nothing to the log.
func (w *World) InsertUnlogged(id int) {
	// The first row is dated Age and one minute ago. Each row in the log adds a second, so that the rows have different
	// times however fast they are inserted.
	first := time.Now().UTC().Add(-w.Age - time.Minute)
	at := first.Add(time.Duration(len(w.log)) * time.Second).Truncate(time.Second)

	row := source.Row{Table: Outbox, Tx: &source.Tx{CommitAt: at}}
	columns := []string{strconv.Itoa(id), "order", "a", "event " + strconv.Itoa(id), at.Format(time.DateTime)}
	for _, text := range columns {
		row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
	}
	w.table = append(w.table, source.Listed{Row: row, Made: at, Rank: int64(id)})
}

// Delete deletes rows, as the application would.
func (w *World) Delete(ids ...int) {
	w.table = slices.DeleteFunc(w.table, func(row source.Listed) bool { return slices.Contains(ids, int(row.Rank)) })
}

// Apply makes facts part of the next checkpoint.
func (w *World) Apply(facts ...evidence.Fact) { w.facts = append(w.facts, facts...) }

// Deliver publishes the rest of the log and saves a checkpoint.
func (w *World) Deliver() {
	w.t.Helper()
	router, err := components.NewRouter(w.Config)
	w.must(err)
	messages, err := router.Route(w.log[w.read:], nil)
	w.must(err)
	for _, m := range messages {
		r := kafkaconn.Record{
			Topic:     m.Topic,
			Offset:    int64(len(w.records)),
			Timestamp: m.Timestamp,
			Key:       m.Key,
			Value:     m.Value,
		}
		for _, h := range m.Headers {
			r.Headers = append(r.Headers, kafkaconn.Header{Name: h.Name, Value: h.Value})
		}
		w.records = append(w.records, r)
	}
	w.read = len(w.log)
	saved := evidencetest.Saved(position(w.read), components.CountedColumns(w.Config), w.log, w.facts...)
	saved.Name = w.Config.Name
	saved.SavedAt = time.Now().Add(-time.Second)
	w.must(w.Store.Save(w.t.Context(), saved))
}

// LoseLog makes the checkpoint unusable.
func (w *World) LoseLog() { w.lost = true }

// Expire deletes all records, as retention would.
func (w *World) Expire() { w.expired = len(w.records) }

// Tables returns what the engine reads the table with.
func (w *World) Tables() evidence.Tables {
	return evidence.Tables{
		DB:      w,
		Columns: components.IDColumns(w.Config),
		Counted: components.CountedColumns(w.Config),
		Selects: func(*source.Row) bool { return true },
	}
}

func (w *World) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// A position is positionPrefix and the number of rows of the log that precede it.
const positionPrefix = "fake1?"

func position(rows int) source.Position { return source.Position(positionPrefix + strconv.Itoa(rows)) }

func rowsBefore(at source.Position) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(string(at), positionPrefix))
	return n
}

// List implements source.Lister. It always lists the whole table.
func (w *World) List(_ context.Context, what source.Listing, take func([]source.Listed) error) error {
	if _, _, err := what.Columns(Outbox); err != nil {
		return err
	}
	if len(w.table) == 0 {
		return nil
	}
	byRank := func(a, b source.Listed) int { return cmp.Compare(a.Rank, b.Rank) }
	rows := slices.SortedFunc(slices.Values(w.table), byRank)
	for i := range rows {
		if !what.Ordered || w.Key.Basis == sortkey.None {
			rows[i].Rank = 0
		}
	}
	return take(rows)
}

// Mark implements source.Lister. It returns the end of the log.
func (w *World) Mark(context.Context) (string, error) { return string(position(len(w.log))), nil }

// Passed implements source.Lister.
func (w *World) Passed(at source.Position, logEnd string) (bool, error) {
	return rowsBefore(at) >= rowsBefore(source.Position(logEnd)), nil
}

// Judge implements source.PositionValidator.
func (w *World) Judge(context.Context, source.Position) error {
	if w.lost {
		return fault.Position(fault.CodePositionLost, "Run `outboxd recover`.", nil, "the log is gone")
	}
	return nil
}

// Unread implements source.LogScanner.
func (w *World) Unread(ctx context.Context, from source.Position, _ string, take func([]source.Row) error) error {
	if err := w.Judge(ctx, from); err != nil {
		return err
	}
	return take(w.log[rowsBefore(from):])
}

// Covered implements source.LogScanner.
func (w *World) Covered(context.Context, source.Position) ([]string, error) {
	return []string{Outbox.String()}, nil
}

// PlanRestart implements source.Restarter.
func (w *World) PlanRestart(_ context.Context, at source.Position, _ bool) (source.Restart, error) {
	if w.lost {
		return source.Restart{Changes: []string{`create slot "outboxd"`}}, nil
	}
	return source.Restart{From: at, Complete: true}, nil
}

// Restart implements source.Restarter. It always fails, because the tests only check what a recovery decides to do.
func (w *World) Restart(context.Context) (source.Position, error) { return "", errors.ErrUnsupported }

// Starts implements source.StartReporter.
func (w *World) Starts() []source.TableStart { return nil }

// CurrentRows implements source.StartReporter. No command calls it.
func (w *World) CurrentRows(context.Context) (map[string]source.RowSet, error) {
	return nil, errors.ErrUnsupported
}

// topic is the only topic of a World.
const topic = "outbox.event.order"

// Topics implements collect.Topics.
func (w *World) Topics(context.Context) ([]string, error) { return []string{topic}, nil }

// Extents implements collect.Topics. The topic has one partition.
func (w *World) Extents(context.Context, []string, time.Time) (_ []kafkaconn.Extent, missing []string, _ error) {
	end := int64(len(w.records))
	all := kafkaconn.Extent{Topic: topic, Start: int64(w.expired), Stable: end, End: end}
	return []kafkaconn.Extent{all.From(all.Start)}, nil, nil
}

// ReadRetained implements collect.Topics.
func (w *World) ReadRetained(_ context.Context, _ []kafkaconn.Extent, visit func(*kafkaconn.Record) error, expired func(kafkaconn.Extent)) error {
	for i := w.expired; i < len(w.records); i++ {
		if err := visit(&w.records[i]); err != nil {
			return err
		}
		if w.expiresDuringRead > w.expired {
			w.expired = w.expiresDuringRead
			expired(kafkaconn.Extent{Topic: topic, Start: int64(w.expired)})
			i = w.expired - 1
		}
	}
	return nil
}

// ExpireDuringRead deletes the present records once the next read has visited the first of them.
func (w *World) ExpireDuringRead() { w.expiresDuringRead = len(w.records) }

// Cleanup implements collect.Topics.
func (w *World) Cleanup(context.Context, string) compare.Cleanup { return compare.NotCompacting }
