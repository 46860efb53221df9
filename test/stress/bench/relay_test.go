package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// relay is a program that publishes an outbox to Kafka.
type relay interface {
	// start runs the relay with its state in dir, publishing to topics that begin with prefix.
	// On Postgres, name is its slot.
	start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process
	// ready waits until the relay is reading the log.
	ready(b *testing.B, p *harness.Process)
}

// contender is a relay with a saved position from which it can be restarted repeatedly.
type contender struct {
	relay
	program   string
	db        harness.Database
	name      string
	dir       string            // the relay's state at the saved position; empty if it has none
	server    string            // database name and version
	isolation checker.Isolation // for reading its records
}

// newContender runs a relay until it has published one event, and saves its position.
func newContender(b *testing.B, db harness.Database, program string, r relay) *contender {
	b.Helper()
	warmBroker(b)
	c := &contender{relay: r, program: program, db: db, name: harness.Unique("bench_"), dir: b.TempDir(), server: serverVersion(b, db)}
	prefix := harness.Unique("enter-") + "."
	harness.CreateTopics(b, 1, prefix+markerType)
	p := c.start(b, c.dir, prefix)
	r.ready(b, p)
	insertMarker(b, db)
	harness.NewTail(b, prefix+markerType).WaitRecords(b, 1)
	stop(b, p)
	c.keepSlot(b)
	return c
}

// keepSlot saves the position of a Postgres slot for rewindSlot.
func (c *contender) keepSlot(b *testing.B) {
	b.Helper()
	if pg, ok := c.db.(*harness.Postgres); ok {
		pg.Exec(b, "SELECT pg_copy_logical_replication_slot($1, $2)", c.name, c.name+"_kept")
	}
}

// newContenders returns outboxd, any baseline, and Debezium with each heap size.
func newContenders(b *testing.B, db harness.Database) []*contender {
	b.Helper()
	all := []*contender{newContender(b, db, byOutboxd, outboxd{})}
	if *baselinePath != "" {
		all = append(all, newContender(b, db, byBaseline, baseline{outboxd{"OUTBOXD_START": "now"}})) // the table has a marker by now
	}
	for _, heap := range heaps() {
		all = append(all, newContender(b, db, byDebezium+heap.suffix, debezium{heap: heap.size}))
	}
	return all
}

// with returns a copy of an outboxd contender that has other settings. The two cannot run concurrently.
func (c *contender) with(program string, settings outboxd) *contender {
	clone := *c
	clone.program, clone.relay = program, settings
	return &clone
}

// exactlyOnce returns a copy of an outboxd contender that has the given settings and delivers exactly once.
func (c *contender) exactlyOnce(settings outboxd) *contender {
	clone := *c
	clone.relay = kafkaCheckpoint{merged(settings, outboxd{"OUTBOXD_DELIVERY": "exactly-once"})}
	clone.program, clone.isolation = byExactlyOnce, checker.Committed
	return &clone
}

func (c *contender) sample(workloadName string) Sample {
	s := Sample{Workload: workloadName, Program: c.program, Server: c.server}
	if d, ok := c.relay.(debezium); ok {
		s.Heap = d.heap
	}
	return s
}

// serverVersion returns the name and version of a database server.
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
	if strings.Contains(version, "MariaDB") {
		name = "MariaDB"
	}
	version, _, _ = strings.Cut(version, "-")
	return name + " " + version
}

func (c *contender) start(b *testing.B, dir, prefix string) *harness.Process {
	b.Helper()
	return c.relay.start(b, c.db, c.name, dir, prefix)
}

// restart starts the relay from its saved position.
func (c *contender) restart(b *testing.B, prefix string) *harness.Process {
	b.Helper()
	dir := b.TempDir()
	if c.dir == "" {
		return c.start(b, dir, prefix)
	}
	if err := os.CopyFS(dir, os.DirFS(c.dir)); err != nil {
		b.Fatal(err)
	}
	c.rewindSlot(b)
	return c.start(b, dir, prefix)
}

func (c *contender) rewindSlot(b *testing.B) {
	b.Helper()
	if pg, ok := c.db.(*harness.Postgres); ok {
		harness.Eventually(b, "the slot is free", func() bool {
			return pg.Int(b, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND active", c.name) == 0
		})
		pg.Exec(b, "SELECT pg_drop_replication_slot($1)", c.name)
		pg.Exec(b, "SELECT pg_copy_logical_replication_slot($1, $2)", c.name+"_kept", c.name)
	}
}

// stop shuts a relay down cleanly, so that its state is complete.
func stop(b *testing.B, p *harness.Process) {
	b.Helper()
	p.Signal(syscall.SIGTERM)
	p.Wait(b)
}

// outboxd is the binary under test, with settings that override the defaults.
type outboxd map[string]string

func (o outboxd) start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process {
	b.Helper()
	return harness.Start(b, o.command(b, db, name, dir, prefix))
}

func (o outboxd) command(b *testing.B, db harness.Database, name, dir, prefix string) harness.Command {
	b.Helper()
	source := db.URL("cdc")
	if db.Service() == "mysql" {
		source += "?ssl-mode=DISABLED" // to match Debezium's connection
	}
	env := map[string]string{
		"OUTBOXD_SOURCE_URL": source, "OUTBOXD_NAME": strings.ReplaceAll(name, "_", "-"), "OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(b), ","),
		"OUTBOXD_CHECKPOINT": "file:outboxd.checkpoint", "OUTBOXD_TOPIC": prefix + "{aggregate_type}",
	}
	return harness.Command{Dir: dir, Env: merged(env, o)}
}

func (outboxd) ready(b *testing.B, p *harness.Process) { b.Helper(); p.WaitActive(b) }

// kafkaCheckpoint is outboxd with its checkpoint in a new topic. It resumes from a copy of the checkpoint file.
type kafkaCheckpoint struct{ outboxd }

func (o kafkaCheckpoint) start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process {
	b.Helper()
	run := o.command(b, db, name, dir, prefix)
	copyCheckpoint(b, run, prefix)
	return harness.Start(b, run)
}

// copyCheckpoint copies a command's checkpoint file to a new topic, and changes its variables to resume from there.
func copyCheckpoint(b *testing.B, run harness.Command, prefix string) {
	b.Helper()
	copying := run
	copying.Args = []string{"checkpoint", "copy", "--from", run.Env["OUTBOXD_CHECKPOINT"]}
	run.Env["OUTBOXD_CHECKPOINT"], run.Env["OUTBOXD_START"] = "kafka:"+prefix+"checkpoints", "resume"
	harness.DeleteTopicsLater(b, prefix+"checkpoints")
	if p := harness.Start(b, copying); p.Wait(b) != 0 {
		b.Fatalf("copy the checkpoint:\n%s%s", p.Stdout(), p.Log())
	}
}

// baseline is another build of outboxd.
type baseline struct{ outboxd }

func (o baseline) start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process {
	b.Helper()
	command := o.command(b, db, name, dir, prefix)
	command.Binary = *baselinePath
	return harness.Start(b, command)
}
