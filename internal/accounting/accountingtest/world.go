// Package accountingtest has an outbox table, its log and its topic in memory, so that the commands' decisions can be
// tested without servers.
package accountingtest

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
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
	*sourcetest.Fake // grants the lease, and has nothing else to report
	Config           *config.Config
	Store            checkpoint.Store
	// Key is the table's sort key. A listing sorts by the creation time if its Basis is sortkey.Time, and otherwise by the id.
	// With sortkey.None, all rows tie.
	Key sortkey.Key
	// Counter is that of the ids. At first it has passed every id.
	Counter database.IDCounter
	// Age backdates the rows that are inserted from now on.
	Age time.Duration
	// Table is Outbox, unless it is replaced before the first insert by one with the same columns.
	Table *source.Table
	// These count what has been read. A row counts only if it comes with its payload.
	RowsListed, RecordsRead int

	t       *testing.T
	table   []database.Listed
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
		Fake:    sourcetest.NewFake(),
		Config:  c,
		Store:   file.New(c.Checkpoint.Path, c.Name),
		Key:     sortkey.Key{Basis: sortkey.Counter, Name: `"id"`, Unique: true},
		Table:   Outbox,
		Counter: database.IDCounter{Reached: math.MaxInt64},
		t:       t,
		facts:   []evidence.Fact{evidence.Started{Table: Outbox.String()}},
	}
	w.Deliver()
	return w
}

// Insert commits an event of one aggregate for each id.
func (w *World) Insert(ids ...int) {
	for _, id := range ids {
		w.Add(w.nextEvent(id))
	}
}

// InsertUnlogged adds a row to the table, and nothing to the log.
func (w *World) InsertUnlogged(id int) {
	e := w.nextEvent(id)
	e.Unlogged = true
	w.Add(e)
}

func (w *World) nextEvent(id int) Event {
	// The first row is dated Age and one minute ago. Each row in the log adds a second, so that the rows have different
	// times however fast they are inserted.
	first := time.Now().UTC().Add(-w.Age - time.Minute)
	at := first.Add(time.Duration(len(w.log)) * time.Second).Truncate(time.Second)
	return Event{ID: strconv.Itoa(id), Aggregate: "a", Created: at, Committed: at}
}

// An Event is a row to add.
type Event struct {
	ID, Aggregate      string
	Created, Committed time.Time
	Unlogged           bool
}

// Add commits an event.
func (w *World) Add(e Event) {
	row := source.Row{Table: w.Table, Tx: &source.Tx{CommitAt: e.Committed}}
	for _, text := range []string{e.ID, "order", e.Aggregate, "event " + e.ID, e.Created.Format("2006-01-02 15:04:05.999999")} {
		row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
	}
	if !e.Unlogged {
		w.log = append(w.log, row)
	}
	row.Tx = &source.Tx{CommitAt: e.Created} // the table does not show the commit
	id, _ := strconv.ParseInt(e.ID, 10, 64)
	w.table = append(w.table, database.Listed{Row: row, Made: e.Created, Rank: id})
}

// Delete deletes rows, as the application would.
func (w *World) Delete(ids ...int) {
	w.DeleteFunc(func(row database.Listed) bool { return slices.Contains(ids, int(row.Rank)) })
}

// DeleteFunc deletes the rows that match.
func (w *World) DeleteFunc(match func(database.Listed) bool) {
	w.table = slices.DeleteFunc(w.table, match)
}

// Apply makes facts part of the next checkpoint.
func (w *World) Apply(facts ...evidence.Fact) { w.facts = append(w.facts, facts...) }

// Deliver publishes the rest of the log and saves a checkpoint.
func (w *World) Deliver() {
	w.t.Helper()
	router, err := routing.NewRouter(w.Config)
	w.must(err)
	messages, err := router.Route(w.log[w.read:], nil)
	w.must(err)
	for _, m := range messages {
		w.records = append(w.records, kafkaconn.Record{
			Topic:     m.Topic,
			Offset:    int64(len(w.records)),
			Timestamp: m.Timestamp,
			Key:       m.Key,
			Value:     m.Value,
			Headers:   append([]kafkaconn.Header(nil), m.Headers...),
		})
	}
	w.read = len(w.log)
	saved := evidencetest.Saved(position(w.read), routing.CountedColumns(w.Config), w.log, w.facts...)
	saved.Name = w.Config.Name
	saved.SavedAt = time.Now().Add(-time.Second)
	w.must(w.Store.Save(w.t.Context(), saved))
}

// LoseLog makes the checkpoint unusable.
func (w *World) LoseLog() { w.lost = true }

// Expire deletes all records, as retention would.
func (w *World) Expire() { w.expired = len(w.records) }

// ExpireFirst deletes the first n records.
func (w *World) ExpireFirst(n int) { w.expired = n }

// Tables returns what the engine reads the table with.
func (w *World) Tables() evidence.Tables {
	return evidence.Tables{
		DB:      w,
		Columns: routing.IDColumns(w.Config),
		Counted: routing.CountedColumns(w.Config),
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

// List implements database.TableReader. It ignores Where and IDs.
func (w *World) List(_ context.Context, what database.Listing, take func([]database.Listed) error) (err error) {
	if _, _, err := what.Columns(w.Table); err != nil {
		return err
	}
	var selection database.Selection
	if what.Skim != nil {
		if selection, err = what.Skim(w.Table, w.scan); err != nil {
			return err
		}
	}
	var rows []database.Listed
	for _, row := range w.table {
		if !isSelected(&row, selection) || !isWithinBounds(&row, what) {
			continue
		}
		if w.Key.Basis == sortkey.Time {
			row.Rank = row.Made.UnixMicro()
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		return nil
	}
	slices.SortStableFunc(rows, func(a, b database.Listed) int { return cmp.Compare(a.Rank, b.Rank) })
	for i := range rows {
		if (!what.Ordered && w.Key.Basis != sortkey.Time) || w.Key.Basis == sortkey.None {
			rows[i].Rank = 0
		}
	}
	w.RowsListed += len(rows)
	return take(rows)
}

func isSelected(row *database.Listed, selection database.Selection) bool {
	key := row.Rank
	if selection.Times {
		key = row.Made.UnixMicro()
	}
	return selection.Column == "" || slices.ContainsFunc(selection.Ranges, func(r database.KeyRange) bool { return r.First <= key && key <= r.Last })
}

func isWithinBounds(row *database.Listed, what database.Listing) bool {
	inPeriod := !row.Made.Before(what.Since) && (what.Until.IsZero() || row.Made.Before(what.Until))
	from, fromErr := strconv.ParseInt(what.FromID, 10, 64)
	to, toErr := strconv.ParseInt(what.ToID, 10, 64)
	return inPeriod && (fromErr != nil || row.Rank >= from) && (toErr != nil || row.Rank <= to)
}

// scan implements database.Scan. It begins in the middle, because a server may return the rows in any order.
func (w *World) scan(columns []int, take func(*database.Listed) error) error {
	values := slices.Repeat([]source.Value{{State: source.Absent}}, len(w.Table.Columns))
	for i := range w.table {
		row := w.table[(i+len(w.table)/2)%len(w.table)]
		for _, column := range columns {
			values[column] = row.Values[column]
		}
		row.Values, row.Rank = values, 0
		if err := take(&row); err != nil {
			return err
		}
	}
	return nil
}

// ListFirst implements database.TableReader.
func (w *World) ListFirst(ctx context.Context, columns database.ColumnsFunc, limit int, take func([]database.Listed) error) error {
	return w.List(ctx, database.Listing{Columns: columns}, func(rows []database.Listed) error { return take(rows[:min(len(rows), limit)]) })
}

// SortKeys implements database.TableReader.
func (w *World) SortKeys() *sortkey.Keys {
	keys := new(sortkey.Keys)
	keys.Set(w.Table.String(), w.Key)
	return keys
}

// IDCounters implements database.TableReader.
func (w *World) IDCounters(_ context.Context, columns []database.IDColumn) ([]database.IDCounter, error) {
	return slices.Repeat([]database.IDCounter{w.Counter}, len(columns)), nil
}

// EstimateRows implements database.TableReader.
func (w *World) EstimateRows(context.Context) (map[string]int64, error) {
	return map[string]int64{w.Table.String(): int64(len(w.table))}, nil
}

// LogEnd implements database.LogReader. It returns the end of the log.
func (w *World) LogEnd(context.Context) (string, error) { return string(position(len(w.log))), nil }

// HasPassed implements database.LogReader.
func (w *World) HasPassed(at source.Position, logEnd string) (bool, error) {
	return rowsBefore(at) >= rowsBefore(source.Position(logEnd)), nil
}

// ValidatePosition implements database.Positions.
func (w *World) ValidatePosition(context.Context, source.Position) error {
	if w.lost {
		return fault.Position(fault.CodePositionLost, "Run `outboxd recover`.", nil, "the log is gone")
	}
	return nil
}

// ScanLog implements database.LogReader.
func (w *World) ScanLog(ctx context.Context, from source.Position, _ string, take func([]source.Row) error) error {
	if err := w.ValidatePosition(ctx, from); err != nil {
		return err
	}
	return take(w.log[rowsBefore(from):])
}

// CoveredTables implements database.Positions.
func (w *World) CoveredTables(context.Context, source.Position) ([]string, error) {
	return []string{Outbox.String()}, nil
}

// PlanRestart implements database.Admin.
func (w *World) PlanRestart(_ context.Context, at source.Position, _ bool) (database.Restart, error) {
	if w.lost {
		return database.Restart{Changes: []string{`create slot "outboxd"`}}, nil
	}
	return database.Restart{From: at, Complete: true}, nil
}

// Restart implements database.Admin. It always fails, because the tests only check what a recovery decides to do.
func (w *World) Restart(context.Context) (source.Position, error) { return "", errors.ErrUnsupported }

// topic is the only topic of a World.
const topic = "outbox.event.order"

// Topics implements collect.Topics.
func (w *World) Topics(context.Context) ([]string, error) { return []string{topic}, nil }

// Extents implements collect.Topics. The topic has one partition.
func (w *World) Extents(_ context.Context, _ []string, since time.Time) (_ []kafkaconn.Extent, missing []string, _ error) {
	from := w.expired
	for from < len(w.records) && w.records[from].Timestamp.Before(since) {
		from++
	}
	end := int64(len(w.records))
	all := kafkaconn.Extent{Topic: topic, Start: int64(w.expired), Stable: end, End: end}
	return []kafkaconn.Extent{all.From(int64(from))}, nil, nil
}

// ShortTopics implements collect.Topics.
func (w *World) ShortTopics(_ context.Context, ends map[string][]int64, _ func(string) bool) ([]sink.Shortfall, error) {
	if watermark := int64(len(w.records)); len(ends[topic]) > 0 && watermark < ends[topic][0] {
		return []sink.Shortfall{{Topic: topic, Watermarks: map[int32]int64{0: watermark}}}, nil
	}
	return nil, nil
}

// ReadRetained implements collect.Topics.
func (w *World) ReadRetained(_ context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, expired func(kafkaconn.Extent)) error {
	for _, e := range extents {
		from, to := e.Wanted()
		for i := max(int(from), w.expired); i < int(to); i++ {
			w.RecordsRead++
			if err := visit(&w.records[i]); err != nil {
				return err
			}
			if w.expiresDuringRead > w.expired {
				w.expired = w.expiresDuringRead
				expired(kafkaconn.Extent{Topic: topic, Start: int64(w.expired)})
				i = w.expired - 1
			}
		}
	}
	return nil
}

// ExpireDuringRead deletes the present records once the next read has visited the first of them.
func (w *World) ExpireDuringRead() { w.expiresDuringRead = len(w.records) }

// Cleanup implements collect.Topics.
func (w *World) Cleanup(context.Context, string) compare.Cleanup { return compare.NotCompacting }

// EncodeFunc implements collect.Topics. No record has a schema.
func (w *World) EncodeFunc(context.Context) compare.EncodeFunc { return nil }
