package main

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	markSetting = "published_at = now()"
	// oldAge is the age at which the orders are purged.
	oldAge = time.Second
)

// awaitAge waits until every row is old enough to be purged.
func (o *orders) awaitAge() { time.Sleep(time.Until(o.filled.Add(oldAge + 100*time.Millisecond))) }

// noneLeft returns a function that reports whether no row matches where. While the last such row is there, it only
// looks that one up, so polling adds little to the server's load.
func (o *orders) noneLeft(b *testing.B, where string) func() bool {
	b.Helper()
	findLast := func() int { return o.number(b, "SELECT coalesce(max(id), 0) FROM outbox WHERE %s", where) }
	last := findLast()
	return func() bool {
		if o.number(b, "SELECT count(*) FROM outbox WHERE id = %d AND %s", last, where) == 0 {
			last = findLast()
		}
		return last == 0
	}
}

// maintain times a new instance with further settings until no row matches where.
func (d *delivery) maintain(b *testing.B, settings outboxd, where string) (s Sample) {
	b.Helper()
	done := d.noneLeft(b, where)
	d.instance, s = timeProcess(b, d.with(settings), func(*harness.Process) bool { return done() })
	d.stop(b)
	s.Events = d.n
	return s
}

func (r *featureRun) marking(b *testing.B) {
	b.Helper()
	s := r.maintained().maintain(b, outboxd{"OUTBOXD_MARK_DELIVERED": markSetting}, "published_at IS NULL")
	r.shared.tidy(b)
	s.Floor = r.timeChanges(b, markBatch, "UPDATE outbox SET "+markSetting)
	s.VerifyCPU = r.reference(b, verifyAll, r.verifyAll).CPU
	r.record(b, marking, s)
}

func (r *featureRun) purgeDryRun(b *testing.B) {
	b.Helper()
	r.shared.awaitAge()
	s := timeCommand(b, r.first.run, fmt.Sprintf(`"deleted": %d,`, r.n), "purge", "--older-than", oldAge.String(), "--dry-run", "--json")
	s.Events = r.n
	r.record(b, purgeDryRun, s)
}

// purge runs beside an instance that has caught up, or it would first wait for one. So does its floor, because the
// instance has to read the deletions from the log.
func (r *featureRun) purge(b *testing.B) {
	b.Helper()
	d := r.maintained()
	r.spare()
	d.start(b, nil)
	timeCommand(b, d.run, "", "verify", "--wait", "--to-id", "0")
	d.awaitAge()
	s := timeCommand(b, d.run, "", "purge", "--older-than", oldAge.String(), "--yes")
	if left := d.number(b, "SELECT count(*) FROM outbox"); left > 0 && !s.Over {
		b.Fatalf("purge has left %d of %d rows", left, d.n)
	}
	s.Events, s.Floor = d.n, r.timeChanges(b, purgeBatch, "DELETE FROM outbox")
	d.stop(b)
	s.VerifyCPU = r.reference(b, verifyAll, r.verifyAll).CPU
	r.record(b, purgeCommand, s)
}

var purging = outboxd{"OUTBOXD_PURGE_AFTER": oldAge.String()}

func (r *featureRun) continuousPurging(b *testing.B) {
	b.Helper()
	r.first.stop(b)
	floor := r.reference(b, purgeCommand, r.purge).Elapsed
	d := r.newDelivered(b)
	d.awaitAge()
	s := d.maintain(b, purging, allRows)
	s.Floor, s.VerifyCPU = floor, r.reference(b, verifyAll, r.verifyAll).CPU
	r.record(b, continuousPurging, s)
}

// latency measures a steady load, first alone and then while the large input is being purged.
func (r *featureRun) latency(b *testing.B) {
	b.Helper()
	if r.small == nil {
		return
	}
	r.first.stop(b)
	d := r.recovered
	if d == nil {
		d = r.newDelivered(b)
	}
	newServerMeter(b, d.db).awaitQuiet()
	backlog := fmt.Sprint("id <= ", d.number(b, "SELECT max(id) FROM outbox"))
	first := fmt.Sprint("id = ", d.number(b, "SELECT min(id) FROM outbox"))
	begun, purged := d.noneLeft(b, first), d.noneLeft(b, backlog)

	alone := d.measureLoad(b, nil, func() { time.Sleep(time.Second) }, func() bool { return false })
	beside := d.measureLoad(b, purging, func() { harness.Eventually(b, "purging has begun", begun) }, purged)
	alone.Program, beside.Program = r.program, r.program+whilePurging
	for _, s := range []Sample{alone, beside} {
		s.Workload, s.Server = "beside-purging-"+r.database.service, d.server
		record(b, r.round, s)
	}
}

// measureLoad starts an instance, and commits 1,000 events a second. It measures from the return of
// await until done, for five seconds at most. The sample's events are the rows purged in that time.
func (d *delivery) measureLoad(b *testing.B, settings outboxd, await func(), done func() bool) (s Sample) {
	b.Helper()
	const window, purged = 5 * time.Second, "outboxd_rows_purged_total"
	l, kind := steadyLoad{perSecond: 1000, perTx: 1, insert: insertPlain}, harness.Unique("steady-")
	harness.CreateTopics(b, orderPartitions, d.prefix+kind)
	log := newLatencyLog(b, d.prefix+kind, l.perSecond*int(harness.Patience.Seconds()))
	runtime.GC() // or it would collect the last read-back during the load
	d.start(b, settings)
	var writing sync.WaitGroup
	writing.Go(func() { l.write(b, d.db, kind, log) })
	await()
	from := time.Now()
	before, _ := d.instance.Metric(purged)
	for range time.Tick(50 * time.Millisecond) {
		if time.Since(from) >= window || done() {
			break
		}
	}
	to := time.Now()
	after, _ := d.instance.Metric(purged)
	log.cutShort()
	writing.Wait()
	log.read(b, &s, from, to)
	s.Events, s.Elapsed = int(after-before), to.Sub(from).Seconds()
	d.stop(b)
	return s
}
