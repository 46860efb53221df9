package startup

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// trustingWriter is an application that deletes each outbox row in its transaction, so that only the log has it. It
// writes numbered events of one aggregate without a pause. Before each commit it asks whether outboxd is ready; from
// the first yes on, every event is promised.
type trustingWriter struct {
	f     *e2e.Fixture
	table string
	key   string
	ready func() bool
	stop  func()

	committed     atomic.Int64 // the number of the last event
	firstPromised atomic.Int64 // 0 until ready has returned true
}

// Each writer has a million ids, above those of any other event.
var lastWriterID atomic.Int64

func startTrustingWriter(f *e2e.Fixture, table string, ready func() bool) *trustingWriter {
	w := &trustingWriter{f: f, table: table, key: harness.Unique("trusting-"), ready: ready}
	w.committed.Store(lastWriterID.Add(1_000_000))
	running, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	writing.Go(func() {
		for ; running.Err() == nil; time.Sleep(10 * time.Millisecond) {
			if err := w.write(w.committed.Load() + 1); err != nil {
				f.T.Errorf("write to %s: %v", table, err)
				return
			}
		}
	})
	w.stop = func() {
		cancel()
		writing.Wait()
	}
	f.T.Cleanup(w.stop)
	return w
}

// anyReady returns a function that reports whether any of the instances answers path with 200.
func anyReady(path string, instances ...*harness.Process) func() bool {
	return func() bool {
		for _, p := range instances {
			if code, _ := p.Get(path); code == http.StatusOK {
				return true
			}
		}
		return false
	}
}

func alreadyReady() bool { return true }

func (w *trustingWriter) id(n int64) string {
	if w.f.Shape == harness.Debezium {
		return fmt.Sprintf("00000000-0000-4000-8000-%012d", n)
	}
	return strconv.FormatInt(n, 10)
}

func (w *trustingWriter) write(n int64) error {
	tx, err := w.f.DB.SQL().Begin()
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	c := w.f.Table
	columns := strings.Join([]string{c.ID, c.AggregateType, c.AggregateID, c.EventType, c.Payload}, ", ")
	for _, statement := range []string{
		fmt.Sprintf("INSERT INTO %s (%s) VALUES ('%s', '%s', '%s', 'created', '%d')", w.table, columns, w.id(n), w.f.Types[0], w.key, n),
		fmt.Sprintf("DELETE FROM %s WHERE id = '%s'", w.table, w.id(n)),
	} {
		if _, err := tx.Exec(statement); err != nil {
			return err
		}
	}
	if w.firstPromised.Load() == 0 && w.ready() {
		w.firstPromised.Store(n)
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	w.committed.Store(n)
	return nil
}

// waitCommits waits until a few more events are committed.
func (w *trustingWriter) waitCommits() {
	w.f.T.Helper()
	want := w.committed.Load() + 20
	harness.Eventually(w.f.T, "more events are committed", func() bool { return w.committed.Load() >= want })
}

func (w *trustingWriter) waitPromise() {
	w.f.T.Helper()
	harness.Eventually(w.f.T, "outboxd is ready", func() bool { return w.firstPromised.Load() != 0 })
}

// crashAndFinish kills the instances as soon as one has been ready, because the promise must not depend on their
// memory. It then starts another and calls finish.
func (w *trustingWriter) crashAndFinish(instances ...*harness.Process) {
	w.f.T.Helper()
	w.waitPromise()
	for _, p := range instances {
		p.Kill()
	}
	w.waitCommits()
	w.finish(w.f.Start())
}

// finish requires that the first copies of all promised events are in Kafka, in order.
func (w *trustingWriter) finish(p *harness.Process) {
	t := w.f.T
	t.Helper()
	p.WaitActive(t)
	w.waitPromise()
	latest := func() checker.Event { return checker.Event{Topic: w.f.Topics[0], ID: []byte(w.id(w.committed.Load()))} }
	w.waitCommits()
	w.stop()
	harness.Eventually(t, "the last event is consumed", func() bool { return w.f.Tail.Has(latest()) })
	p.Stop(t)

	next := w.firstPromised.Load()
	for _, r := range harness.RecordsAt(t, w.f.Level, w.f.Topics[0]) {
		if string(r.Key) != w.key {
			continue
		}
		n, err := strconv.ParseInt(string(r.Value), 10, 64)
		switch {
		case err != nil:
			t.Fatal(err)
		case n > next:
			t.Fatalf("%d events that committed after outboxd was ready are lost or overtaken, from event %d on", n-next, next)
		case n == next:
			next++
		}
	}
	if last := w.committed.Load(); next != last+1 {
		t.Errorf("the records end before event %d, but the last one is %d", next, last)
	}
}

// delayNewSlots opens a write transaction on another table. Postgres finds no start position until it ends.
func delayNewSlots(f *e2e.Fixture) (end func()) {
	f.T.Helper()
	f.Exec("CREATE TABLE IF NOT EXISTS busy (n INT)")
	tx, err := f.DB.SQL().Begin()
	if err != nil {
		f.T.Fatal(err)
	}
	end = func() { _ = tx.Rollback() }
	f.T.Cleanup(end)
	if _, err := tx.Exec("INSERT INTO busy VALUES (1)"); err != nil {
		f.T.Fatal(err)
	}
	return end
}

// waitSlotDelayed waits until a slot waits for delayNewSlots. On other databases nothing does.
func waitSlotDelayed(f *e2e.Fixture) {
	f.T.Helper()
	const waiting = `SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender' AND wait_event = 'transactionid'`
	harness.Eventually(f.T, "a new slot waits", func() bool { return !f.IsPostgres() || f.QueryString(waiting) != "0" })
}
