package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// sizeLimit is the size in bytes above which an event is rejected.
const sizeLimit = 20_000

// lostLogSetups has both sources and both stores in each turn.
var lostLogSetups = rotation{
	{{service: "postgres", mode: fileCheckpoint}, {service: "postgres", mode: exactlyOnce}},
	{{service: "mysql", mode: topicCheckpoint, exclusive: true}, {service: "mysql", mode: fileCheckpoint, exclusive: true}},
}

// The release and the current binary take turns. Each keeps the other's ledger, so purge deletes exactly the
// delivered rows, whichever of them delivered a row and whichever purges it.
func TestLedgerSurvivesUpgradeAndRollback(t *testing.T) {
	setups := rotation{lostLogSetups[0], append([]setup{{service: "mysql", mode: exactlyOnce, exclusive: true}}, lostLogSetups[1]...)}
	forEachTurn(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.commit("left-out", 3, 0)
		c.set("OUTBOXD_START="+harness.DatedNow, "OUTBOXD_ON_REJECT=skip")
		o.firstStart(c.released)
		o.commit("skipped", 1, sizeLimit)
		o.deliver(c.released)
		c.set("OUTBOXD_ON_REJECT=dead-letter")
		o.commit("parked", 2, sizeLimit)
		o.deliver(c.released)
		undelivered := map[string]int{"left-out": 3, "skipped": 1, "parked": 2, "pending": 2}
		original := o.load()

		o.deliver(c.current, "verify", "--wait")
		o.commit("pending", 2, 0)
		o.purge(c.current, undelivered)
		o.saveAttachNote()

		c.expectOutput(c.released, "3 rows", "checkpoint", "show")
		if name, ok := strings.CutPrefix(c.Env["OUTBOXD_CHECKPOINT"], "kafka:"); ok {
			c.expectOutput(c.released, c.Env["OUTBOXD_NAME"], "list", "--topic", name)
		}
		o.purge(c.released, undelivered)
		o.deliver(c.released)
		o.commit("pending", 2, 0)
		o.purge(c.released, undelivered)

		o.deliver(c.current, "verify", "--wait")
		if now := o.load(); !reflect.DeepEqual(o.exclusions(now), o.exclusions(original)) || !reflect.DeepEqual(now.Parked, original.Parked) {
			t.Errorf("the ledger or the parked entries changed from\n%+v\nto\n%+v", original, now)
		}

		// The release recovers from the current binary's checkpoint.
		o.commit("gap", 4, 0)
		c.DB.LosePosition(t)
		o.recoverRows(c.released, 4)
		o.deliver(c.released)

		o.deliver(c.current, "verify", "--wait")
		o.commit("pending", 2, 0)
		o.purge(c.current, undelivered)
		o.deliver(c.current)
		o.expectAttachNote()
		o.expectPublished()
	})
}

// Each version finishes a recovery that the other began. A rejected event interrupts it.
func TestRecoveryIsFinishedByTheOtherVersion(t *testing.T) {
	forEachTurn(t, lostLogSetups.shifted(), func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.commit("left-out", 3, 0)
		c.set("OUTBOXD_START=" + harness.DatedNow)
		o.firstStart(c.current)
		c.set("OUTBOXD_START=resume")
		o.deliver(c.current)
		limit := sizeLimit
		for _, step := range []struct{ begins, finishes string }{{c.current, c.released}, {c.released, c.current}} {
			o.commit("gap", 2, 0)
			o.commit("gap", 1, limit)
			o.commit("gap", 2, 0)
			c.DB.LosePosition(t)
			c.offline(step.begins, 4, "recover", "--yes")
			if log := c.offline(step.finishes, 3, "run").Log(); !strings.Contains(log, "operation_unfinished") {
				t.Fatalf("the unfinished recovery was not noticed:\n%s", log)
			}
			limit *= 4
			c.set(fmt.Sprint("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=", limit))
			c.offline(step.finishes, 0, "recover", "--yes")
			o.deliver(c.current, "verify", "--wait")
			o.expectPublished()
		}
		o.purge(c.current, map[string]int{"left-out": 3})
	})
}

// The release honors the gap that the current version has recorded for rows that arrived with a swapped table.
func TestUnloggedRowsSurviveRollback(t *testing.T) {
	forEachSetup(t, []setup{{service: "mysql", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.current)
		o.deliver(c.current)
		o.exec("CREATE TABLE ghost LIKE outbox")
		o.exec("INSERT INTO ghost SELECT * FROM outbox")
		o.exec(fmt.Sprintf(`INSERT INTO ghost (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'unlogged', 'created', '{"seq": 1}')`, c.Type()))
		o.exec("RENAME TABLE outbox TO old, ghost TO outbox")
		o.deliver(c.current)
		o.deliver(c.released)

		c.expectOutput(c.released, "without being logged", "checkpoint", "show")
		c.offline(c.released, 0, "purge", "--older-than", "0s", "--yes")
		if rows := o.rows(); rows["unlogged"] != 1 {
			t.Fatalf("purge deleted the unpublished row and left %v", rows)
		}
		o.recoverRows(c.released, 1)
		o.deliver(c.current, "verify", "--wait")
		o.expectPublished()
	})
}

// trackedOutbox remembers the events that must be published, because purge deletes their rows. A row's aggregate id
// says what becomes of it.
type trackedOutbox struct {
	*connector
	seq    int
	events map[string]checker.Event // by id
}

const attachNote = "1/2/3"

func newTrackedOutbox(c *connector) *trackedOutbox {
	o := &trackedOutbox{connector: c, events: map[string]checker.Event{}}
	if m, ok := c.DB.(*harness.MySQL); ok {
		o.exec(fmt.Sprintf("GRANT DELETE ON %s.* TO %[1]s", m.Name))
	}
	c.set("OUTBOXD_NAME="+harness.Unique("upgrade-"), fmt.Sprint("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=", sizeLimit))
	return o
}

func (o *trackedOutbox) exec(statement string) {
	o.t.Helper()
	if _, err := o.DB.SQL().ExecContext(o.t.Context(), statement); err != nil {
		o.t.Fatal(err)
	}
}

// commit commits n events of an aggregate, each with a payload of at least size bytes.
func (o *trackedOutbox) commit(aggregate string, n, size int) {
	o.t.Helper()
	for range n {
		o.seq++
		o.insert(aggregate, o.seq, size)
	}
	for _, e := range o.DB.CommittedEvents(o.t, harness.Plain.Checker()) {
		excluded := slices.Contains([]string{"", "left-out", "skipped", "parked"}, string(e.Key))
		if !excluded && !o.Tail.Has(e) { // an event that has arrived is remembered already, or has expired
			o.events[string(e.ID)] = e
		}
	}
}

// firstStart saves the first checkpoint.
func (o *trackedOutbox) firstStart(binary string) {
	o.t.Helper()
	p := o.start(binary)
	p.WaitActive(o.t)
	p.Stop(o.t)
}

// deliver runs a connector until it has published the backlog and three new events. If there are args, it runs that
// command before it stops the connector.
func (o *trackedOutbox) deliver(binary string, args ...string) {
	o.t.Helper()
	o.commit("delivered", 3, 0)
	p := o.start(binary)
	o.waitFor(p, "every event", func() bool {
		return !slices.ContainsFunc(slices.Collect(maps.Values(o.events)), func(e checker.Event) bool {
			return string(e.Key) != "unlogged" && !o.Tail.Has(e) // only recover publishes an unlogged row
		})
	})
	if len(args) > 0 {
		o.command(binary, p, args...)
	}
	p.Stop(o.t)
}

// expectPublished requires the topics to hold each remembered event once and in order, and nothing else.
func (o *trackedOutbox) expectPublished() {
	o.t.Helper()
	records := harness.RecordsAt(o.t, checker.Committed, o.Topics...)
	checker.Require(o.t, checker.Check(slices.Collect(maps.Values(o.events)), records), 0)
}

// recoverRows requires recover to publish n events.
func (o *trackedOutbox) recoverRows(binary string, n int, flags ...string) {
	o.t.Helper()
	out := o.offline(binary, 0, append([]string{"recover", "--yes", "--json"}, flags...)...).Stdout()
	var result struct{ Published int }
	if err := json.Unmarshal([]byte(out), &result); err != nil || result.Published != n {
		o.t.Fatalf("%s recover: want %d published events, got %v\n%s", binary, n, err, out)
	}
}

// purge requires purge to leave exactly the given number of rows of each aggregate.
func (o *trackedOutbox) purge(binary string, want map[string]int) {
	o.t.Helper()
	o.purgeWithExit(binary, 0, want)
}

// purgeMissing is a purge that must fail, because some of the rows that it leaves are missing.
func (o *trackedOutbox) purgeMissing(binary string, want map[string]int) {
	o.t.Helper()
	o.purgeWithExit(binary, 1, want)
}

func (o *trackedOutbox) purgeWithExit(binary string, exit int, want map[string]int) {
	o.t.Helper()
	out := o.offline(binary, exit, "purge", "--older-than", "0s", "--yes").Stdout()
	if got := o.rows(); !maps.Equal(got, want) {
		o.t.Fatalf("%s purge left %v, want %v\n%s", binary, got, want, out)
	}
}

// rows counts the table's rows by aggregate.
func (o *trackedOutbox) rows() map[string]int {
	o.t.Helper()
	counts := map[string]int{}
	for _, e := range o.DB.CommittedEvents(o.t, harness.Plain.Checker()) {
		counts[string(e.Key)]++
	}
	return counts
}

// withStore opens the checkpoint store for one call, which must succeed.
func (o *trackedOutbox) withStore(call func(checkpoint.Store) error) {
	o.t.Helper()
	name := o.Env["OUTBOXD_NAME"]
	kind, place, _ := strings.Cut(o.Env["OUTBOXD_CHECKPOINT"], ":")
	var store checkpoint.Store = file.New(filepath.Join(o.dir, place), name)
	if kind == "kafka" {
		store = topic.Open(topic.Config{Conn: kafkaconn.Cluster{Brokers: harness.Brokers(o.t)}, Topic: place, Name: name}, zap.NewNop())
	}
	defer store.Close()
	if err := call(store); err != nil {
		o.t.Fatal(err)
	}
}

func (o *trackedOutbox) load() (saved checkpoint.Checkpoint) {
	o.t.Helper()
	o.withStore(func(s checkpoint.Store) (err error) {
		saved, err = s.Load(o.t.Context())
		return err
	})
	return saved
}

// exclusions returns those of the only table.
func (o *trackedOutbox) exclusions(saved checkpoint.Checkpoint) []evidence.Exclusion {
	o.t.Helper()
	state, err := evidence.Load(saved)
	if err != nil {
		o.t.Fatal(err)
	}
	return state.Exclusions(state.Tables()[0])
}

// saveAttachNote writes the attached record, as marking does for a partitioned table.
func (o *trackedOutbox) saveAttachNote() {
	o.t.Helper()
	o.withStore(func(s checkpoint.Store) error { return s.SaveAttachNote(o.t.Context(), attachNote) })
}

func (o *trackedOutbox) expectAttachNote() {
	o.t.Helper()
	o.withStore(func(s checkpoint.Store) error {
		text, err := s.LoadAttachNote(o.t.Context())
		if err == nil && text != attachNote {
			return fmt.Errorf("the attached record is %q, want %q", text, attachNote)
		}
		return err
	})
}

// countsAllRows reports whether the stored tally began with the connector.
func (o *trackedOutbox) countsAllRows() bool {
	state, err := evidence.Load(o.load())
	if err != nil {
		o.t.Fatal(err)
	}
	return state.CountsAllRows()
}
