package simulation

import (
	"bytes"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source"
)

// writers is the number of concurrent application sessions. Each has its own aggregates, so ids are in commit order
// within an aggregate, but not across them.
const writers = 2

// defect is why a row's event is rejected. The operator can fix any but the first.
type defect string

const (
	nullKey       defect = "the router rejects it"
	tooLarge      defect = "the sink rejects it"
	nearLimit     defect = "the broker rejects it, as the sink suspects"
	againstPolicy defect = "the broker rejects it without warning"
)

// longNotes fills a column that no record uses, so that a few rows reach the size limit of a snapshot's batch.
var longNotes = bytes.Repeat([]byte("n"), 130<<10)

func topicOf(aggregateType string) string { return "outbox.event." + aggregateType }

// insert adds an uncommitted row. It needs the lock.
func (w *world) insert(d *dice, writer int, wide bool) *row {
	r := &row{id: len(w.db.rows) + 1, created: time.Now()}
	id := strconv.Itoa(r.id)
	for _, text := range []string{id, pick(d, "order", "order", "user"), pick(d, "a", "b") + strconv.Itoa(writer), "changed", `{"n":` + id + `}`, ""} {
		r.values = append(r.values, source.Value{Data: []byte(text), State: source.Present})
	}
	if d.chance(w.BadRows) {
		r.defect = pick(d, nullKey, tooLarge, tooLarge, nearLimit, nearLimit, againstPolicy, againstPolicy, againstPolicy)
	}
	if r.defect == nullKey {
		r.values[2] = source.Value{State: source.Null}
	} else if wide {
		r.values[5].Data = longNotes
	}
	w.db.rows = append(w.db.rows, r)
	return r
}

// commit needs the lock.
func (w *world) commit(rows []*row) {
	w.db.commit(rows)
	for i, r := range rows {
		lsn := r.lsn
		w.record(history.Event{
			Kind: history.Commit, ID: r.idText(), Topic: topicOf(string(r.values[1].Data)), Key: string(r.values[2].Data), Value: string(r.values[4].Data),
			MidTx: i < len(rows)-1, Detail: lazyText(func() string { return "at " + strconv.Itoa(lsn) + " " + string(r.defect) }),
		})
		if r.defect == nullKey {
			w.excuse(r, "it can never be published")
		}
	}
}

// excuse needs the lock.
func (w *world) excuse(r *row, why string) {
	w.record(history.Event{Kind: history.Excuse, ID: r.idText(), Detail: why})
}

func (w *world) insertExistingRows() {
	d := w.dice("existing rows", 0)
	for range w.ExistingRows {
		w.commit([]*row{w.insert(&d, d.below(writers), true)})
	}
}

// write is one session of the application. It commits in bursts, and also to other tables.
func (w *world) write(writer int) {
	d, transactions := w.dice("writer", writer), w.Transactions/writers
	for range transactions {
		time.Sleep(d.between(0, pick(&d, 10*time.Millisecond, 4*faultyTime/time.Duration(transactions))))
		var rows []*row
		w.locked(func() {
			for range pick(&d, 0, 1, 1, 2, 3, maxTxRows) {
				rows = append(rows, w.insert(&d, writer, false))
			}
		})
		time.Sleep(d.between(0, pick(&d, 5*time.Millisecond, 5*time.Millisecond, 500*time.Millisecond)))
		if !d.chance(0.05) { // otherwise it rolls back
			w.locked(func() { w.commit(rows) })
		}
	}
}
