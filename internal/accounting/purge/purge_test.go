package purge

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// fakeDB is a session with one table, and the proof for its rows. It fails the test if a row is deleted without a proof
// that was made after the row was listed.
type fakeDB struct {
	sourcetest.PlainTable
	*evidence.Proof         // of an empty checkpoint; it applies the loss note
	t                       *testing.T
	mu                      sync.Mutex       // guards rows against a deletion during a comparison
	rows                    map[int]*fakeRow // by id
	maxID                   int
	unrecorded              bool
	unordered               bool
	otherSettings           bool
	otherPlace, hadSettings bool
	lossNote                string
	noteErr                 error // of saving it
	disconnected            bool  // the next listing fails
	unreadable              int   // the id of a row at which each listing fails
	deleteErr               error
	mappingErr              error
	dropErrs                []error       // of the next calls
	deleteTime, compareTime time.Duration // for each row
	checkpointDelay         time.Duration // from the beginning of a proof until it can be finished

	announced               bool
	listed, proofs, deletes int
	examined, logins        int
	refusals                int
	compared, noteLoads     int
	drops                   []database.Digest
	turns                   atomic.Int64 // orders a test's reads before a worker's next pass, for the race detector
}

var errRefused = errors.New("timestamp out of range")

type fakeRow struct {
	status         evidence.Reason
	doubt          string
	objection      evidence.Objection
	record         evidence.Record
	topic          string
	created        time.Time
	locks          int // number of deletions that leave the row
	listed, proven bool
}

func newFakeDB(t *testing.T, statuses ...evidence.Reason) *fakeDB {
	db := &fakeDB{t: t, rows: map[int]*fakeRow{}, maxID: len(statuses) + 20}
	db.Proof, _ = evidence.WithoutLog(t.Context(), checkpoint.Checkpoint{}, &evidence.State{}, nil, nil, evidence.BeforePosition)
	for i, status := range statuses {
		db.rows[i+1] = &fakeRow{status: status}
	}
	return db
}

func (db *fakeDB) connector() Connector {
	return Connector{
		Open:       func(context.Context) (database.Maintenance, error) { db.logins++; return db, nil },
		Announce:   func(context.Context, time.Time) error { db.announced = true; return nil },
		Compare:    db.compare,
		Losses:     db,
		Offsets:    db,
		Stored:     func(context.Context) (Proof, error) { return db, nil },
		BeginProof: db.beginProof,
	}
}

// beginProof returns a function that proves the rows which are listed by now.
func (db *fakeDB) beginProof(context.Context) (ProveFunc, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	listed := slices.DeleteFunc(slices.Collect(maps.Values(db.rows)), func(row *fakeRow) bool { return !row.listed })
	saved := time.Now().Add(db.checkpointDelay)
	return func(context.Context, ...evidence.Candidates) (Proof, error) {
		time.Sleep(time.Until(saved))
		db.mu.Lock()
		defer db.mu.Unlock()
		db.proofs++
		for _, row := range listed {
			row.proven = true
		}
		return db, nil
	}, nil
}

func (db *fakeDB) ids() []int { return slices.Sorted(maps.Keys(db.rows)) }

func (db *fakeDB) row(id []byte) *fakeRow {
	db.mu.Lock()
	defer db.mu.Unlock()
	n, _ := strconv.Atoi(string(id))
	return db.rows[n]
}

func (db *fakeDB) compare(_ context.Context, _ database.MaintainedTable, rows []database.Candidate, _ func(int, string) bool) (seen []evidence.Sighting, _ error) {
	time.Sleep(db.compareTime * time.Duration(len(rows)))
	db.compared += len(rows)
	for _, c := range rows {
		row := db.row(c.ID)
		seen = append(seen, evidence.Sighting{Record: row.record, Location: evidence.Location{Topic: row.topic}})
	}
	return seen, nil
}

func (db *fakeDB) ShortTopics(context.Context, database.MaintainedTable, []database.Candidate, evidence.Ends) ([]sink.Shortfall, error) {
	return nil, nil
}

func (db *fakeDB) AllShortTopics(context.Context, evidence.Ends) ([]sink.Shortfall, error) {
	return nil, nil
}

func (db *fakeDB) Forget() {}

func (db *fakeDB) ObjectionToPurging(l *evidence.Losses, t *source.Table, row *database.Candidate, seen evidence.Sighting) evidence.Objection {
	return cmp.Or(db.row(row.ID).objection, db.Proof.ObjectionToPurging(l, t, row, seen))
}

func (db *fakeDB) LoadLossNote(context.Context) (string, error) {
	db.noteLoads++
	return db.lossNote, nil
}

func (db *fakeDB) SaveLossNote(_ context.Context, text string) error {
	if db.noteErr == nil {
		db.lossNote = text
	}
	return db.noteErr
}

func (db *fakeDB) HasOtherSettings(*source.Table) bool                       { return db.otherSettings }
func (db *fakeDB) Covers(string) bool                                        { return true }
func (db *fakeDB) Recorded(string) bool                                      { return !db.unrecorded }
func (db *fakeDB) Obstacle(string) string                                    { return "" }
func (db *fakeDB) CheckMapping(*source.Table) error                          { return db.mappingErr }
func (db *fakeDB) Tables() []database.MaintainedTable                        { return []database.MaintainedTable{db} }
func (db *fakeDB) Close()                                                    {}
func (db *fakeDB) Table() *source.Table                                      { return &source.Table{Name: "outbox"} }
func (db *fakeDB) Deleter(context.Context, string) (database.Deleter, error) { return db, nil }

func (db *fakeDB) OtherSettings(*source.Table) evidence.Mismatch {
	return evidence.Mismatch{Found: "the settings differ", OtherPlace: db.otherPlace, Outdated: db.hadSettings}
}

func (db *fakeDB) Reopen(context.Context) (database.Maintenance, error) { return db, nil }
func (db *fakeDB) Survives(err error) bool                              { return errors.Is(err, errRefused) }
func (db *fakeDB) MissingAgeIndex() string                              { return "" }
func (db *fakeDB) KeyFollowsAge() bool                                  { return !db.unordered }

func (db *fakeDB) Candidates(_ context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	db.turns.Add(1)
	if db.disconnected {
		db.disconnected = false
		return database.CandidatePage{}, errReset
	}
	after, _ := strconv.Atoi(q.After)
	page := database.CandidatePage{Next: q.After}
	limit := db.examined + 20*pacedPage
	for id := after + 1; id <= db.maxID; id++ {
		row := db.rows[id]
		if row == nil {
			continue
		}
		if db.examined == limit {
			return page, nil
		}
		if id == db.unreadable {
			if db.refusals++; db.refusals > 1000 { // a loop without a pause would never let the test's clock advance
				db.unreadable = 0
			}
			return page, errRefused
		}
		db.examined++
		young := q.OlderThan > 0 && time.Since(row.created) < q.OlderThan
		if young && q.StopAtYoung && !db.unordered {
			break
		}
		if young {
			page.Next = strconv.Itoa(id)
			continue
		}
		if len(page.Rows) == q.Limit {
			return page, nil
		}
		db.listed++
		row.listed, page.Next = true, strconv.Itoa(id)
		page.Rows = append(page.Rows, database.Candidate{ID: []byte(page.Next), Created: row.created, Doubt: row.doubt, Fingerprint: uint64(id)})
	}
	page.Done, page.Resumable = true, !db.unordered
	return page, nil
}

func (db *fakeDB) Delete(_ context.Context, rows []database.Candidate) (deleted int, err error) {
	if db.deletes++; db.deleteErr != nil {
		return 0, db.deleteErr
	}
	time.Sleep(db.deleteTime * time.Duration(len(rows)))
	db.turns.Add(1) // a test may have read the count of purged rows meanwhile
	for _, c := range rows {
		row := db.row(c.ID)
		if !row.proven {
			db.t.Errorf("row %s is deleted before it is proven", c.ID)
		}
		if !db.announced {
			db.t.Errorf("row %s is deleted before the purge is announced", c.ID)
		}
		if row.locks--; row.locks < 0 {
			db.mu.Lock()
			delete(db.rows, int(c.Fingerprint))
			db.mu.Unlock()
			deleted++
		}
	}
	return deleted, nil
}

func (db *fakeDB) Partitions(context.Context, time.Duration) ([]database.Partition, error) {
	return []database.Partition{{Name: "all"}}, nil
}

func (db *fakeDB) DropPartition(_ context.Context, _ database.Partition, proven database.Digest) (err error) {
	if db.drops = append(db.drops, proven); len(db.dropErrs) > 0 {
		err, db.dropErrs = db.dropErrs[0], db.dropErrs[1:]
	}
	return err
}

func (db *fakeDB) run(o Options) (TableResult, error) { return db.runWith(db.connector(), o) }

func (db *fakeDB) runWith(c Connector, o Options) (TableResult, error) {
	o.BatchSize, o.Select, o.Progress = DefaultBatchSize, func(*source.Table) (bool, error) { return true, nil }, func(string, int64) {}
	results, err := Run(db.t.Context(), c, o)
	if len(results) == 0 {
		return TableResult{}, err
	}
	return *results[0], err
}

func TestBoundaryOverridesOnlyUnverified(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, evidence.ReasonUnverified, evidence.ReasonUnverified, evidence.ReasonUnverified, evidence.ReasonUnverified, evidence.ReasonPending, evidence.ReasonParked, evidence.ReasonSkipped, evidence.ReasonLeftOut, evidence.ReasonGap)
	db.unrecorded, db.rows[3].doubt = true, database.DoubtAttached
	if _, err := db.run(Options{}); !fault.Is(err, fault.CodeDecisionNeeded) {
		t.Fatalf("without a boundary: got %v, want %s", err, fault.CodeDecisionNeeded)
	}
	if db.announced {
		t.Fatal("the purge was announced without a boundary")
	}
	var dropped source.IDSet
	dropped.Add([]byte("4"))
	o := Options{DryRun: true, Boundary: Boundary{FromID: "2"}, OnceParked: map[string]*source.IDSet{"outbox": &dropped}}
	want := Counts{"unverified": 1, "attached": 1, "pending": 1, "parked": 1, "skipped": 2, "left_out": 1, "gap": 1}
	for _, o.DryRun = range []bool{true, false} {
		got, err := db.run(o)
		t.Logf("dry run: %t", o.DryRun)
		if err != nil {
			t.Fatal(err)
		}
		expect.Equal(t, "deleted rows", got.Deleted, 1)
		expectKept(t, got.Kept, want)
		expect.Equal(t, "announced", db.announced, !o.DryRun)
		expect.Equal(t, "row 2 exists", db.rows[2] != nil, o.DryRun)
	}
}

func TestBoundaryOverridesOnlyWaivableObjections(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, delivered, delivered, delivered)
	waivable := evidence.Objection{Reason: evidence.ReasonUnverified, Waivable: true}
	db.rows[1].objection, db.rows[2].objection = waivable, waivable
	db.rows[3].objection = evidence.Objection{Reason: evidence.ReasonAltered}
	got, err := db.run(Options{Boundary: Boundary{FromID: "2"}})
	expect.NoError(t, "purge", err)
	expect.Equal(t, "deleted rows", got.Deleted, 1)
	expectKept(t, got.Kept, Counts{"unverified": 1, "altered": 1})
	expect.Equal(t, "the command that would delete more", got.Waiver, "outboxd purge --older-than 0s --from-id '1'")
}

func TestOtherSettingsAreRefusedUnlessTheyChangeNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		otherPlace, outdated, unread bool
		record                       evidence.Record
		refused                      bool
	}{
		"another format, and an expired record": {record: evidence.MayBeGone},
		"another format, and another value":     {record: evidence.Differs, refused: true},
		"another format, and no record":         {record: evidence.Absent, refused: true},
		"another topic that has the record":     {otherPlace: true, record: evidence.Present},
		"another topic that retention has cut":  {otherPlace: true, record: evidence.MayBeGone, refused: true},
		"another topic that does not exist":     {otherPlace: true, record: evidence.NoTopic, refused: true},
		"the earlier topic":                     {otherPlace: true, outdated: true, record: evidence.Present, refused: true},
		"no right to read Kafka":                {otherPlace: true, outdated: true, unread: true},
	} {
		db := newFakeDB(t, delivered)
		db.otherSettings, db.otherPlace, db.hadSettings = true, c.otherPlace, c.outdated
		if !c.unread {
			db.rows[1].record, db.rows[1].topic = c.record, "orders"
		}
		_, err := db.run(Options{Boundary: Boundary{FromID: "1"}})
		expect.Equal(t, name+": refused", fault.Is(err, fault.CodeConfig), c.refused)
		expect.Equal(t, name+": the row is kept", db.rows[1] != nil, c.refused)
		expect.Equal(t, name+": the loss note", db.lossNote, "")
	}
}

func TestBoundaryIncludes(t *testing.T) {
	t.Parallel()
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		Boundary
		id      string
		created time.Time
		want    bool
	}{
		{Boundary{}, "1", noon, false},
		{Boundary{Since: noon}, "1", noon, true},
		{Boundary{Since: noon}, "1", noon.Add(-1), false},
		{Boundary{Since: noon}, "1", time.Time{}, false},
		{Boundary{Since: noon, FromID: "2"}, "1", noon, false},
		{Boundary{FromID: "10"}, "9", noon, false},
		{Boundary{FromID: "10"}, "18446744073709551615", noon, true},
		{Boundary{FromID: "order-10"}, "order-9", noon, false},
		{Boundary{FromID: "0B-0"}, "0a-0", noon, false},
		{Boundary{FromID: "0B-0"}, "0b-0", noon, true},
		{Boundary{FromID: "0b-0"}, "0c-0", noon, true},
		{Boundary{FromID: "0x80ff"}, "\x81\x00", noon, true},
		{Boundary{FromID: "0x80ff"}, "\x80\xfe", noon, false},
	} {
		if got := c.includes(&database.Candidate{ID: []byte(c.id), Created: c.created}); got != c.want {
			t.Errorf("%+v includes %q at %v: %t", c.Boundary, c.id, c.created, got)
		}
	}
}

func TestEachWindowHasItsOwnProof(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, slices.Repeat([]evidence.Reason{delivered}, maintenance.WindowRows+1)...)
	got, err := db.run(Options{})
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "deleted rows", got.Deleted, maintenance.WindowRows+1)
	expect.Equal(t, "proofs", db.proofs, 2)
}

func TestLockTimeoutIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, delivered)
		db.deleteErr = database.ErrLockTimeout
		if _, err := db.run(Options{}); !fault.Is(err, fault.CodeNotReached) {
			t.Errorf("got %v, want %s", err, fault.CodeNotReached)
		}
		expect.Equal(t, "attempts", db.deletes, lockAttempts)
	})
}

func TestPartitionIsDroppedOnlyIfProvenOrEmptied(t *testing.T) {
	t.Parallel()
	full := database.Digest{Rows: 2, Sum: 3}
	for name, c := range map[string]struct {
		second   evidence.Reason
		archive  string
		dropErrs []error
		drops    []database.Digest
		dropped  bool
		deleted  int64
	}{
		"proven":            {delivered, "", nil, []database.Digest{full}, true, 2},
		"unproven":          {evidence.ReasonPending, "", nil, nil, false, 1},
		"archive":           {delivered, "archive", nil, []database.Digest{{}}, true, 2},
		"archive, unproven": {evidence.ReasonParked, "archive", nil, nil, false, 1},
		"changed":           {delivered, "", []error{database.ErrPartitionChanged, database.ErrPartitionChanged}, []database.Digest{full, {}}, false, 2},
		"too large":         {delivered, "", []error{database.ErrPartitionChanged}, []database.Digest{full, {}}, true, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			db := newFakeDB(t, delivered, c.second)
			db.dropErrs = c.dropErrs
			got, err := db.run(Options{DropPartitions: true, ArchiveTo: c.archive})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			expect.Equal(t, name+": dropped", got.Partitions[0].Dropped, c.dropped)
			expect.Equal(t, name+": deleted rows", got.Deleted, c.deleted)
			expect.Equal(t, name+": kept rows", got.Kept.Total(), 2-c.deleted)
			if !slices.Equal(db.drops, c.drops) {
				t.Errorf("%s: attempts to drop: got %v, want %v", name, db.drops, c.drops)
			}
		})
	}
}

func TestDroppingGivesUpAtTheFirstLockTimeout(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, delivered)
	db.dropErrs = []error{&fault.Error{Found: "session 4711 is using table outbox", Err: database.ErrLockTimeout}}
	got, err := db.run(Options{DropPartitions: true})
	if code := fault.ExitCode(err); code != fault.ExitFailure {
		t.Fatalf("exit code of %v: got %d, want %d", err, code, fault.ExitFailure)
	}
	if !strings.Contains(fault.As(err).Summary(), "session 4711") {
		t.Fatalf("got %v, want a failure that names the session", err)
	}
	expect.Equal(t, "attempts to drop", len(db.drops), 1)
	expect.Equal(t, "DELETE statements", db.deletes, 0)
	expect.Equal(t, "dropped", got.Partitions[0].Dropped, false)
}

func TestRateLimitsDeletions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rate, batches int
		took          time.Duration // until the last batch starts
	}{
		{0, 2, 0},
		{5, 1000, 199800 * time.Millisecond},
		{100, 100, 9900 * time.Millisecond},
		{10_000, 2, 50 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			db, began := newFakeDB(t, slices.Repeat([]evidence.Reason{delivered}, 1000)...), time.Now()
			got, err := db.run(Options{Rate: c.rate})
			t.Logf("rate: %d", c.rate)
			if err != nil {
				t.Fatal(err)
			}
			expect.Equal(t, "deleted rows", got.Deleted, 1000)
			expect.Equal(t, "batches", db.deletes, c.batches)
			expect.Equal(t, "duration", time.Since(began), c.took)
		})
	}
}

func TestIncludeLeftOutOverridesOnlyLeftOut(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t, evidence.ReasonLeftOut, evidence.ReasonLeftOut, delivered, evidence.ReasonUnverified, evidence.ReasonPending, evidence.ReasonParked, evidence.ReasonSkipped, evidence.ReasonGap)
	db.rows[2].doubt = database.DoubtAttached
	got, err := db.run(Options{IncludeLeftOut: true})
	want := Counts{"left_out": 1, "unverified": 1, "pending": 1, "parked": 1, "skipped": 1, "gap": 1}
	if err != nil {
		t.Fatal(err)
	}
	expectKept(t, got.Kept, want)
	expectRows(t, db, 2, 4, 5, 6, 7, 8)
}

// workerTest runs a Worker on a fake clock. The test reads the fake only after runFor.
type workerTest struct {
	db               *fakeDB
	logs             *observer.ObservedLogs
	kept             Counts
	purged, failures int
}

func startWorker(t *testing.T, db *fakeDB, age time.Duration) *workerTest {
	core, logs := observer.New(zap.InfoLevel)
	w := &workerTest{db: db, logs: logs}
	worker := NewWorker(db.connector(), maintenance.NewSession(db.connector().Open), age, Hooks{
		Purged: func(_ string, n int) { w.purged += n }, Kept: func(_ string, kept Counts) { w.kept = kept },
		Failed: func() { w.failures++ }, Succeeded: func() {},
	}, zap.New(core))
	go worker.Run(t.Context())
	w.runFor(time.Second)
	return w
}

func (w *workerTest) runFor(d time.Duration) {
	w.db.turns.Add(1)
	time.Sleep(d)
	synctest.Wait()
}

func TestWorkerFollowsTheTailAndSweeps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, evidence.ReasonParked, evidence.ReasonUnverified, delivered)
		db.rows[10] = &fakeRow{status: delivered, created: time.Now().Add(-55 * time.Minute)}
		db.rows[11] = &fakeRow{status: delivered, created: db.rows[10].created, locks: 1}
		db.rows[12] = &fakeRow{status: delivered, created: time.Now().Add(24 * time.Hour)}
		db.rows[13] = &fakeRow{status: delivered, created: db.rows[10].created}
		w := startWorker(t, db, time.Hour)
		expectRows(t, db, 1, 2, 10, 11, 12, 13)
		expectKept(t, w.kept, Counts{"parked": 1, "unverified": 1})
		if t.Failed() {
			t.FailNow()
		}
		listed, proofs := db.listed, db.proofs
		w.runFor(4 * time.Minute)
		expect.Equal(t, "kept rows that were listed again", db.listed-listed, 0)
		expect.Equal(t, "further proofs", db.proofs-proofs, 0)
		if w.runFor(2 * time.Minute); !slices.Equal(db.ids(), []int{1, 2, 12, 13}) {
			t.Errorf("after rows have grown old: %v", db.ids())
		}
		w.runFor(time.Hour) // includes a sweep
		expectRows(t, db, 1, 2, 12)
		expect.Equal(t, "purged rows", w.purged, 4)
		if w.logs.Len() != 1 {
			t.Errorf("log: got %v, want one entry", w.logs.All())
		}
	})
}

func TestWorkerRereadsUnorderedTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, delivered, evidence.ReasonSkipped, delivered)
		db.unordered, db.rows[1].created = true, time.Now()
		w := startWorker(t, db, 2*time.Second)
		w.runFor(3 * time.Second)
		expectRows(t, db, 2)
		expectKept(t, w.kept, Counts{"skipped": 1})
	})
}

func TestWorkerBacksOffOnIdleUnorderedTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, evidence.ReasonSkipped, delivered)
		db.unordered = true
		db.rows[2].created = time.Now().Add(-20 * time.Hour)
		w := startWorker(t, db, 24*time.Hour)
		if w.runFor(3 * time.Hour); db.proofs > 12 { // each scan finds the skipped row, and needs a proof
			t.Errorf("the table was read %d times", db.proofs)
		}
		for waited := time.Duration(0); db.rows[2] != nil; waited += time.Minute {
			if w.runFor(time.Minute); waited > 2*time.Hour {
				t.Fatal("a row that grew old an hour ago is not purged")
			}
		}
		// Once rows grow old again, they are purged promptly.
		db.rows[4] = &fakeRow{status: delivered, created: time.Now().Add(-24*time.Hour + time.Minute)}
		if w.runFor(5 * time.Minute); db.rows[4] != nil {
			t.Error("the pause did not shrink after a scan had deleted rows")
		}
	})
}

func TestWorkerKeepsRowsProvenUnderAnotherMapping(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, delivered)
		db.mappingErr = errors.New("the row id has changed")
		w := startWorker(t, db, 0)
		w.runFor(time.Minute)
		expectRows(t, db, 1)
		if w.failures == 0 {
			t.Error("no failure was reported")
		}
	})
}

func TestWorkerBacksOffAndLogsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t, delivered)
		db.deleteErr = errors.New("connection reset")
		w := startWorker(t, db, 0)
		w.runFor(5 * time.Minute)
		if w.failures < 5 || w.failures > 30 {
			t.Errorf("failures: got %d, want 5 to 30", w.failures)
		}
		if w.logs.Len() != 1 {
			t.Errorf("log: got %v, want one entry", w.logs.All())
		}
	})
}

// delivered is the reason of a delivered row.
const delivered evidence.Reason = ""

func (db *fakeDB) CountTime() time.Duration { return 0 }

// VerdictFor gives a row the status that goes with its reason.
func (db *fakeDB) VerdictFor(_ *source.Table, row *database.Candidate) evidence.Verdict {
	reason := delivered
	if row.ID != nil {
		reason = db.row(row.ID).status
	}
	switch {
	case reason == evidence.ReasonPending:
		return evidence.Verdict{Status: evidence.Pending, Reason: reason}
	case reason == evidence.ReasonParked:
		return evidence.Verdict{Status: evidence.Parked, Reason: reason}
	case reason == evidence.ReasonSkipped, reason == evidence.ReasonLeftOut:
		return evidence.Verdict{Status: evidence.Excluded, Reason: reason, AtStart: reason == evidence.ReasonLeftOut && row.Doubt == ""}
	case row.Doubt != "":
		return evidence.Verdict{Reason: evidence.Reason(row.Doubt)}
	case reason != delivered:
		return evidence.Verdict{Reason: reason}
	}
	return evidence.Verdict{Status: evidence.Delivered}
}

func expectKept(t *testing.T, got, want Counts) {
	t.Helper()
	if !maps.Equal(got, want) {
		t.Errorf("kept rows: got %v, want %v", got, want)
	}
}

func expectRows(t *testing.T, db *fakeDB, want ...int) {
	t.Helper()
	if got := db.ids(); !slices.Equal(got, want) {
		t.Errorf("rows in the table: got %v, want %v", got, want)
	}
}
