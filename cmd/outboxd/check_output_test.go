package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
)

func TestCheckEndsWithAVerdict(t *testing.T) {
	t.Parallel()
	var healthy []preflight.Result
	for id := range strings.FieldsSeq("pg.reachable pg.wal_level pg.tables pg.replication pg.publication pg.slot kafka.reachable") {
		healthy = append(healthy, preflight.OK(id, "as expected"))
	}
	record := preflight.OK("record.preview", "on one line")
	record.Lines = []string{"the newest row of outbox would be:", "topic orders", `key "7"`}
	healthy = append(healthy, record,
		preflight.OK("table.purge", "invoices can be purged"),
		preflight.Caveat("table.purge", "outbox: purging is off, and the user may not purge", fault.SQL("", "GRANT DELETE ON outbox TO relay")),
		preflight.Caveat("kafka.partitioner", "not compared with existing records"),
		preflight.OK("checkpoint.place", "none: the next start is the first"))
	warning := preflight.Warn("kafka.topic", `topic "orders" does not exist`,
		fault.Run("To create it, run:", "outboxd setup --topics orders"),
		fault.Do("outboxd never creates it by itself"))
	failure := preflight.Fail("pg.select", "the role may not read outbox", fault.SQL("", "GRANT SELECT ON outbox TO relay"))

	p := &process{envFile: "my env"}
	compareGolden(t, "check", strings.Join([]string{
		p.checkText(healthy),
		p.checkText([]preflight.Result{warning, healthy[0], preflight.Warn("mysql.gtid", "off"), preflight.Warn("mysql.sync_binlog", "0")}),
		p.checkText([]preflight.Result{failure, warning}),
	}, "---\n"))
}

func TestCheckSaysWhyThereIsNoPreview(t *testing.T) {
	t.Parallel()
	text := new(process).checkText([]preflight.Result{preflight.OK("record.preview", "not shown: permission denied")})
	expect.Contains(t, "text", text, "not shown: permission denied")
}

func TestOnlyATerminalOmitsTheAuditLine(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		format   string
		terminal bool
		logged   bool
	}{
		{"console", true, false},
		{"console", false, true},
		{"json", true, true},
	} {
		var log strings.Builder
		p := &process{environ: env(t, "OUTBOXD_LOG_FORMAT="+c.format), stderr: &log, stderrTerminal: c.terminal}
		require.NoError(t, "load", p.loadConfig(config.Load))
		p.enableAuditLog()
		command.Audit(p.log, "setup", "slot", "absent", "created", "")
		p.log.Warn("still shown")
		expect.Equal(t, "audit line in "+log.String(), strings.Contains(log.String(), "audit"), c.logged)
		expect.Contains(t, "log", log.String(), "still shown")
	}
}
