package week

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// DB returns the database.
func (o *Outbox) DB() harness.Database { return o.db }

// LimitServerFiles sets Postgres's temp_file_limit for outboxd's user to 20 MB, or removes that limit.
func (o *Outbox) LimitServerFiles(t testing.TB, limited bool) {
	t.Helper()
	if o.isPostgres() {
		o.exec(t, "ALTER ROLE %s SET temp_file_limit = '%s'", o.user, map[bool]string{true: "20MB", false: "-1"}[limited])
	}
}

// Check runs "outboxd check".
func (o *Outbox) Check(t testing.TB) Cost { t.Helper(); return o.measureCommand(t, "check") }

// hour returns the hour that began six days ago, from the creation of a row, and the number of its rows.
func (o *Outbox) hour() (since time.Time, flags []string, rows int) {
	since = o.createdAt(int((time.Since(o.began) - 6*day) / o.interval))
	flags = []string{"--since", since.Format(time.RFC3339Nano), "--until", since.Add(time.Hour).Format(time.RFC3339Nano)}
	return since, flags, int((time.Hour + o.interval - 1) / o.interval)
}

// VerifyID verifies one event of six days ago.
func (o *Outbox) VerifyID(t testing.TB) Cost {
	t.Helper()
	created, _, _ := o.hour()
	id := o.idAt(t, created)
	c := o.measureCommand(t, "verify", "--from-id", id, "--to-id", id)
	expect.Contains(t, "the output of verify", c.Output, " is delivered: topic "+o.events.name)
	return c
}

// VerifyHour verifies the events of one hour six days ago.
func (o *Outbox) VerifyHour(t testing.TB) Cost {
	t.Helper()
	_, flags, rows := o.hour()
	c := o.measureCommand(t, append([]string{"verify"}, flags...)...)
	expect.Equal(t, "verified events", numberIn(t, c.Output, `([\d,]+) events delivered`), rows)
	return c
}

// VerifyAll verifies the whole table.
func (o *Outbox) VerifyAll(t testing.TB) Cost { t.Helper(); return o.measureCommand(t, "verify") }

// ReplayHour replays the events of one hour six days ago.
func (o *Outbox) ReplayHour(t testing.TB) Cost {
	t.Helper()
	_, flags, rows := o.hour()
	before := o.events.written(t)
	c := o.measureCommand(t, append([]string{"replay", "--yes"}, flags...)...)
	expect.Equal(t, "replayed records", o.events.written(t)-before, rows)
	o.replayed += rows
	return c
}

// PurgeDryRun runs "outboxd purge --dry-run" when about OldRows rows are old.
func (o *Outbox) PurgeDryRun(t testing.TB) Cost {
	t.Helper()
	old := o.ensureOldRows(t)
	c := o.measureCommand(t, "purge", "--dry-run", "--older-than", o.age.String())
	expect.AtLeast(t, "rows that would be deleted", numberIn(t, c.Output, `would purge ([\d,]+) rows`), old)
	return c
}

// StartPurging runs the connector until it has deleted a row, when about OldRows rows are old.
func (o *Outbox) StartPurging(t testing.TB) Cost {
	t.Helper()
	o.ensureOldRows(t)
	return o.measureStart(t, purgeAfter(o.age), "a row is purged", func(p *harness.Process) bool { return metric(p, purgedRows) > 0 })
}

// StartMarking runs the connector until it has searched the table for unmarked rows, and has marked the NewRows that
// were published before that start. No index has the marking's column.
func (o *Outbox) StartMarking(t testing.TB) Cost {
	t.Helper()
	o.write(t, false)
	o.publish(t)
	o.exec(t, "GRANT UPDATE ON outbox TO %s", o.user)
	defer o.exec(t, "REVOKE UPDATE ON outbox FROM %s", o.user)
	marking := map[string]string{"OUTBOXD_MARK_DELIVERED": "published_at = now()"}
	c := o.measureStart(t, marking, "the rows are marked", func(p *harness.Process) bool {
		return metric(p, "outboxd_rows_marked_total") >= NewRows && metric(p, "outboxd_mark_catching_up") == 0
	})
	expect.Equal(t, "unmarked rows", o.number(t, "SELECT count(*) FROM outbox WHERE published_at IS NULL"), 0)
	return c
}

// Recover loses the log with NewRows events in it, and runs the connector until it has recovered them.
func (o *Outbox) Recover(t testing.TB) Cost {
	t.Helper()
	if o.recovered { // a recovery counts the rows that are left, so more must be purged
		o.ensureOldRows(t)
		o.purge(t, o.age)
	}
	o.recovered = true
	first, ends := o.next, o.events.ends(t)
	o.write(t, true)
	o.db.LosePosition(t)
	c := o.measureStart(t, purgeAfter(o.age), "the connector has recovered", func(p *harness.Process) bool {
		return slices.ContainsFunc(p.Warnings(), func(l harness.Line) bool { return l.Msg == "recovered from a lost position" })
	})
	expectEvents(t, o.events.readFrom(t, ends), first, o.next)
	return c
}

// expectEvents fails the test unless the records are those of the rows from first to before end, each once, and in the
// order of each aggregate.
func expectEvents(t testing.TB, records []*kgo.Record, first, end int) {
	t.Helper()
	require.Equal(t, "recovered records", len(records), end-first)
	last := map[string]int{}
	for _, r := range records {
		var payload struct{ Seq int }
		require.NoError(t, "decode a payload", json.Unmarshal(r.Value, &payload))
		if payload.Seq < first || payload.Seq >= end {
			t.Fatalf("row %d was published, but only rows %d to %d were missing", payload.Seq, first, end-1)
		}
		if previous, ok := last[string(r.Key)]; ok && payload.Seq <= previous {
			t.Fatalf("aggregate %s: row %d was published after row %d", r.Key, payload.Seq, previous)
		}
		last[string(r.Key)] = payload.Seq
	}
}

// CheckpointBytes returns the size of the largest record that the checkpoint topic has had.
func (o *Outbox) CheckpointBytes(t testing.TB) (largest int) {
	t.Helper()
	for _, r := range harness.Records(t, o.checkpoints.name) {
		largest = max(largest, len(r.Value))
	}
	return largest
}

// numberIn returns the number that the pattern's group matches.
func numberIn(t testing.TB, output, pattern string) int {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("the output lacks %q:\n%s", pattern, output)
	}
	n, err := strconv.Atoi(strings.ReplaceAll(match[1], ",", ""))
	require.NoError(t, "parse a number of the output", err)
	return n
}
