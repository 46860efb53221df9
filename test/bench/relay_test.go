package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// relay takes the outbox of a database to Kafka.
type relay interface {
	// start starts it in dir, where it finds what it left there, and has it write to topics of that prefix.
	// On Postgres its slot has the name.
	start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process
	// ready waits until it reads the log.
	ready(b *testing.B, p *harness.Process)
}

// contender is a relay that has a place in the log, and can be started there again and again.
type contender struct {
	relay
	program   string
	db        harness.Database
	name      string
	dir       string            // what it keeps, as it was at that place
	server    string            // name and version
	isolation checker.Isolation // of the records that count
}

// newContender starts a relay, has it publish one event, and keeps the place that it has reached.
func newContender(b *testing.B, db harness.Database, program string, r relay) *contender {
	b.Helper()
	warmed.Do(func() { warmBroker(b) })
	c := &contender{relay: r, program: program, db: db, name: harness.Unique("bench_"), dir: b.TempDir(), server: serverVersion(b, db)}
	prefix := harness.Unique("enter-") + "."
	harness.CreateTopics(b, 1, prefix+markerType)
	p := c.start(b, c.dir, prefix)
	r.ready(b, p)
	insertMarker(b, db)
	harness.NewTail(b, prefix+markerType).WaitRecords(b, 1)
	stop(b, p)
	if pg, ok := db.(*harness.Postgres); ok {
		pg.Exec(b, "SELECT pg_copy_logical_replication_slot($1, $2)", c.name, c.name+"_kept")
	}
	return c
}

// newContenders has outboxd enter, and Debezium with each heap unless it is left out. The last one is outboxd
// again, at the same place: for turns, not for the same time.
func newContenders(b *testing.B, db harness.Database) []*contender {
	b.Helper()
	all := []*contender{newContender(b, db, byOutboxd, outboxd{})}
	for _, heap := range heaps() {
		all = append(all, newContender(b, db, byDebezium+heap.suffix, debezium{heap: heap.size}))
	}
	return append(all, all[0].rerun())
}

// withoutRerun leaves outboxd's second turn out.
func withoutRerun(all []*contender) []*contender { return all[:len(all)-1] }

// rerun is the same contender once more.
func (c *contender) rerun() *contender {
	clone := *c
	clone.program = byRerun
	return &clone
}

// sample is one of its turns.
func (c *contender) sample(workloadName string) Sample {
	return Sample{Workload: workloadName, Program: c.program, Server: c.server}
}

// serverVersion names a database server with its version.
func serverVersion(b *testing.B, db harness.Database) string {
	b.Helper()
	name, version := "MySQL", ""
	if db.Dialect() == load.Postgres {
		name = "PostgreSQL"
	}
	query := map[load.Dialect]string{load.Postgres: "SHOW server_version", load.MySQL: "SELECT version()"}[db.Dialect()]
	if err := db.SQL().QueryRowContext(b.Context(), query).Scan(&version); err != nil {
		b.Fatal(err)
	}
	version, _, _ = strings.Cut(version, "-")
	return name + " " + version
}

func (c *contender) start(b *testing.B, dir, prefix string) *harness.Process {
	b.Helper()
	return c.relay.start(b, c.db, c.name, dir, prefix)
}

// restart starts the relay at the place that enter kept.
func (c *contender) restart(b *testing.B, prefix string) *harness.Process {
	b.Helper()
	dir := b.TempDir()
	if err := os.CopyFS(dir, os.DirFS(c.dir)); err != nil {
		b.Fatal(err)
	}
	if pg, ok := c.db.(*harness.Postgres); ok {
		harness.Eventually(b, "the slot is free", func() bool {
			return pg.Int(b, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND active", c.name) == 0
		})
		pg.Exec(b, "SELECT pg_drop_replication_slot($1)", c.name)
		pg.Exec(b, "SELECT pg_copy_logical_replication_slot($1, $2)", c.name+"_kept", c.name)
	}
	return c.start(b, dir, prefix)
}

// stop has a relay stop in its own time: what it keeps is complete then.
func stop(b *testing.B, p *harness.Process) {
	b.Helper()
	p.Signal(syscall.SIGTERM)
	p.Wait(b)
}

// outboxd is the binary under test with these settings beside the defaults.
type outboxd map[string]string

func (o outboxd) start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process {
	b.Helper()
	source := db.URL("cdc")
	if db.Service() == "mysql" {
		source += "?ssl-mode=DISABLED" // to match Debezium's connection
	}
	env := map[string]string{
		"OUTBOXD_SOURCE_URL": source, "OUTBOXD_NAME": strings.ReplaceAll(name, "_", "-"), "OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(b), ","),
		"OUTBOXD_CHECKPOINT": "file:outboxd.checkpoint", "OUTBOXD_TOPIC": prefix + "{aggregate_type}",
	}
	if o["OUTBOXD_DELIVERY"] != "" { // exactly-once needs a checkpoint topic
		env["OUTBOXD_CHECKPOINT"] = "kafka:" + prefix + "checkpoints"
		harness.DeleteTopicsLater(b, prefix+"checkpoints")
	}
	for name, value := range o {
		env[name] = value
	}
	return harness.Start(b, harness.Command{Dir: dir, Env: env})
}

func (outboxd) ready(b *testing.B, p *harness.Process) { b.Helper(); p.WaitActive(b) }
