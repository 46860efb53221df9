package upgrade

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests hand over each kind of stored state, in both directions.

// Once Kafka has deleted the records, only the tally tells the rows that the other version delivered from those of a gap.
func TestTallyIsHandedOver(t *testing.T) {
	setups := []setup{{service: "postgres", mode: exactlyOnce}, {service: "mysql", mode: fileCheckpoint, exclusive: true}}
	forEachTurn(t, rotation{setups}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		for _, step := range []struct{ delivers, recovers string }{{c.released, c.current}, {c.current, c.released}} {
			o.deliver(step.recovers)
			o.deliver(step.delivers)
			if !o.countsAllRows() {
				t.Fatal("the tally has begun again")
			}
			o.expectPublished()
			harness.DeleteRecords(t, c.Topics...)
			clear(o.events)
			o.commit("gap", 4, 0)
			c.DB.LosePosition(t)
			o.recoverRows(step.recovers, 4)
		}
		o.expectPublished()
	})
}

// A successor fences its predecessor's producer with the batch that deletes its claim.
func TestWriterClaimIsHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		var previous []string
		for _, binary := range []string{c.released, c.current, c.released} {
			p := c.start(binary)
			p.WaitActive(t)
			p.Kill()
			claims := o.claims()
			if len(claims) != 1 || slices.Equal(claims, previous) {
				t.Fatalf("%s left the claims %q after %q, want only its own", binary, claims, previous)
			}
			previous = claims
		}
	})
}

// A release that signs nothing can leave the signature of its predecessor in place, which has stopped.
func TestStandbyDoesNotNameAFormerInstance(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: exactlyOnce}, {service: "mysql", mode: fileCheckpoint, extra: true}}, func(t *testing.T, c *connector) {
		former := c.start(c.current)
		former.WaitActive(t)
		former.Stop(t)
		c.start(c.released).WaitActive(t)
		standby := c.start(c.current)
		standby.WaitReady(t)
		expect.Equal(t, "the standby's headline", standby.Status()["headline"], "This instance is a standby, and another one is active.")
	})
}

// claims returns the keys of the checkpoint topic's claims that have not been deleted.
func (o *trackedOutbox) claims() (keys []string) {
	o.t.Helper()
	for _, r := range harness.RecordsAt(o.t, checker.Committed, strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:")) {
		keys = slices.DeleteFunc(keys, func(k string) bool { return k == string(r.Key) })
		if r.Value != nil && strings.Contains(string(r.Key), "/writer/place/") {
			keys = append(keys, string(r.Key))
		}
	}
	return keys
}

// The binlog has no column names and the catalog has changed since, so only the other version's list describes the rows.
func TestColumnListsAreHandedOver(t *testing.T) {
	setups := []setup{{service: "mysql-nogtid", mode: fileCheckpoint}, {service: "mariadb-defaults", mode: fileCheckpoint}}
	forEachTurn(t, rotation{setups}, func(_ *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.exec("ALTER TABLE outbox ADD a TEXT FIRST, ADD b TEXT FIRST")
		o.firstStart(c.released)
		for _, step := range []struct{ column, binary string }{{"a", c.current}, {"b", c.released}} {
			o.commit("delivered", 1, 0)
			o.exec("ALTER TABLE outbox DROP " + step.column)
			o.deliver(step.binary)
		}
		o.expectPublished()
	})
}

// Each version continues the other's tenants, and starts one that was created in between.
func TestPositionWithPatternsIsHandedOver(t *testing.T) {
	setups := []setup{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: exactlyOnce}, {service: "mariadb", mode: fileCheckpoint}}
	forEachSetup(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.usePattern(c.released)
		o.firstStart(c.released)
		o.deliver(c.released)
		for i, binary := range []string{c.current, c.released} {
			if kind, _, _ := strings.Cut(string(o.load().Position), "?"); !strings.HasSuffix(kind, "4") {
				t.Fatalf("the position has the version %s", kind)
			}
			o.addTenant(i + 1)
			o.deliver(binary, "verify", "--wait")
		}
		o.expectPublished()
	})
}

// usePattern selects the tables by a pattern, and creates the publication that the binary asks for.
func (o *trackedOutbox) usePattern(binary string) {
	o.t.Helper()
	o.set("OUTBOXD_TABLES=outbo*")
	if _, ok := o.DB.(*harness.Postgres); ok {
		printed := o.offline(binary, 0, "setup", "--dry-run").Stdout()
		o.exec(regexp.MustCompile(`CREATE PUBLICATION .* FOR ALL TABLES.*`).FindString(printed))
	}
}

// addTenant creates a table with one event.
func (o *trackedOutbox) addTenant(n int) {
	o.t.Helper()
	table := harness.Plain.Checker()
	table.Name = fmt.Sprint("outbox_", n)
	if _, ok := o.DB.(*harness.MySQL); ok {
		o.exec("CREATE TABLE " + table.Name + " LIKE outbox")
	} else {
		o.exec("SET LOCAL ROLE cdc; CREATE TABLE " + table.Name + " (LIKE outbox INCLUDING DEFAULTS INCLUDING INDEXES)")
	}
	o.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, '%s', '%[1]s', 'created', '{"seq": 1}')`, table.Name, 1000*n, o.Type()))
	for _, e := range o.DB.CommittedEvents(o.t, table) {
		o.events[string(e.ID)] = e
	}
}

// Marking updates the rows of an attached partition, after which only the attached record lets them be purged.
func TestAttachedRecordIsHandedOver(t *testing.T) {
	setups := []setup{{service: "postgres", mode: topicCheckpoint}, {service: "postgres", mode: fileCheckpoint}}
	forEachSetup(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.partitionForMarking()
		o.firstStart(c.released) // an earlier ATTACH needs no record
		const rows = 3
		for i, step := range []struct{ marks, purges string }{{c.released, c.current}, {c.current, c.released}} {
			o.exec(fmt.Sprintf("SET LOCAL ROLE cdc; CREATE TABLE part_%d (LIKE template)", i))
			o.exec(fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION part_%d FOR VALUES FROM (%d) TO (%d)", i, i*rows+1, (i+1)*rows+1))
			o.commitAndMark(step.marks, rows)
			o.purge(step.purges, map[string]int{})
		}
	})
}

// partitionForMarking replaces the outbox with a partitioned table whose delivered rows are marked.
func (o *trackedOutbox) partitionForMarking() {
	o.t.Helper()
	o.exec(`SET LOCAL ROLE cdc;
		ALTER TABLE outbox RENAME TO template;
		ALTER TABLE template ADD delivered_at timestamptz;
		CREATE TABLE outbox (LIKE template INCLUDING ALL) PARTITION BY RANGE (id)`)
	o.set("OUTBOXD_MARK_DELIVERED=delivered_at=now()")
}

// commitAndMark runs a connector until it has marked that many new rows.
func (o *trackedOutbox) commitAndMark(binary string, rows int) {
	o.t.Helper()
	p := o.start(binary)
	p.WaitActive(o.t)
	o.commit("delivered", rows, 0)
	o.waitFor(p, "the marks", func() bool {
		var marked int
		err := o.DB.SQL().QueryRowContext(o.t.Context(), "SELECT count(delivered_at) FROM outbox").Scan(&marked)
		return err == nil && marked == rows
	})
	p.Stop(o.t)
}

// A partitioned table's position has a hash of its columns.
func TestMessagePrefixAndColumnHashAreHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.prepareAttach()
		c.set("OUTBOXD_POSTGRES_MESSAGE_PREFIX=shop")
		o.firstStart(c.released)
		o.deliver(c.released)
		released := o.positionFields()
		if released.Get("ddl") == "" {
			t.Fatal("the position has no hash of the columns")
		}
		for _, binary := range []string{c.current, c.released} {
			o.deliver(binary)
			fields := o.positionFields()
			expect.Equal(t, "the message prefix after "+binary, fields.Get("messages"), "shop")
			expect.Equal(t, "the column hash after "+binary, fields.Get("ddl"), released.Get("ddl"))
		}
		o.expectPublished()
	})
}

func (o *trackedOutbox) positionFields() url.Values {
	o.t.Helper()
	_, query, _ := strings.Cut(string(o.load().Position), "?")
	fields, err := url.ParseQuery(query)
	if err != nil {
		o.t.Fatal(err)
	}
	return fields
}

// Each version recovers without a decision after the other has purged every delivered row.
func TestPurgeCutoffIsHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		for _, step := range []struct{ purges, recovers string }{{c.released, c.current}, {c.current, c.released}} {
			o.deliver(step.purges)
			o.offline(step.purges, 0, "purge", "--older-than", "1ms", "--yes") // an age of zero has no cutoff
			expect.Equal(t, "aggregates with rows after the purge", len(o.rows()), 0)
			o.withStore(func(s checkpoint.Store) error {
				note, err := s.LoadPurgeNote(t.Context())
				if err == nil && note.Cutoff.IsZero() {
					t.Errorf("the note of %s has no cutoff", step.purges)
				}
				return err
			})
			o.commit("gap", 2, 0)
			c.DB.LosePosition(t)
			o.recoverRows(step.recovers, 2)
		}
		o.expectPublished()
	})
}

// Once Kafka has deleted the records, only the ledger knows which rows were updated after their insert.
func TestAlteredRowsAreHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "mysql", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		for i, step := range []struct{ notices, purges string }{{c.released, c.current}, {c.current, c.released}} {
			o.commit("altered", 1, 0)
			o.exec(`UPDATE outbox SET payload = JSON_SET(payload, '$.fill', 'later') WHERE aggregate_id = 'altered'`)
			o.deliver(step.notices)
			harness.DeleteRecords(t, c.Topics...)
			o.purge(step.purges, map[string]int{"altered": i + 1})
		}
	})
}

func TestPublicationWithUpdatesIsHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.current)
		for _, binary := range []string{c.released, c.current} {
			o.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'filled', 'created', '{}');
				UPDATE outbox SET payload = jsonb_build_object('seq', id) WHERE payload = '{}'`, c.Type()))
			o.deliver(binary)
			o.offline(binary, 0, "check")
			o.offline(binary, 0, "verify")
		}
	})
}

// Without the other version's note, the dead letters would show that the checkpoint file was lost.
func TestDeletionNoteIsHandedOver(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		c.set("OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_START=now")
		for _, step := range []struct{ removes, starts string }{{c.released, c.current}, {c.current, c.released}} {
			o.firstStart(step.removes)
			o.commit("parked", 1, 2*sizeLimit)
			o.deliver(step.removes)
			o.offline(step.removes, 0, "teardown", "--yes", "--abandon", "--reason", "start over")
			o.firstStart(step.starts)
		}
	})
}
