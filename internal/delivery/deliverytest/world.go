// Package deliverytest has an outbox table, its log and its topic in memory, so that the commands' decisions can be
// tested without servers.
package deliverytest

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/evidence/evidencetest"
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

// World is a stopped connector that has started on an empty table. It is not safe for concurrent use.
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
	read    int             // the checkpoint is after this many rows of the log
	lost    bool            // the log after the checkpoint cannot be read
	facts   []evidence.Fact // what the checkpoint records about the table, such as its start
	records []kafkaconn.Record
	expired int // this many of the first records are deleted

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
