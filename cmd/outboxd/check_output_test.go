package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
)

func TestCheckEndsWithAVerdict(t *testing.T) {
	t.Parallel()
	var healthy []preflight.Result
	for id := range strings.FieldsSeq("pg.reachable pg.wal_level pg.tables pg.replication pg.publication pg.slot kafka.reachable") {
		healthy = append(healthy, finding.OK(id, "as expected"))
	}
	record := finding.OK("record.preview", "on one line")
	record.Advice = &advice.Advice{Headline: "the newest row of outbox would be", Details: []string{"topic orders", `key "7"`}}
	healthy = append(healthy, record,
		finding.OK("table.purge", "invoices can be purged"),
		finding.Caveat("table.purge", "outbox: purging is off, and the user may not purge", advice.SQL("", "GRANT DELETE ON outbox TO relay")),
		finding.Caveat("kafka.partitioner", "not compared with existing records"),
		finding.OK("checkpoint.place", "none: the next start is the first"))
	warning := finding.Warn("kafka.topic", `topic "orders" does not exist`,
		advice.Run("To create it, run:", "outboxd setup --topics orders"),
		advice.Do("outboxd never creates it by itself"))
	failure := finding.Fail("pg.select", "the role may not read outbox", advice.SQL("", "GRANT SELECT ON outbox TO relay"))

	p := &process{envFile: "my env"}
	compareGolden(t, "check", strings.Join([]string{
		p.checkText(healthy),
		p.checkText([]preflight.Result{warning, healthy[0], finding.Warn("mysql.gtid", "off"), finding.Warn("mysql.sync_binlog", "0")}),
		p.checkText([]preflight.Result{failure, warning}),
	}, "---\n"))
}

func TestCheckSaysWhyThereIsNoPreview(t *testing.T) {
	t.Parallel()
	text := new(process).checkText([]preflight.Result{finding.OK("record.preview", "not shown: permission denied")})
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
