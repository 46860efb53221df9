package records

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// fieldTable is an outbox whose roles are fields. Its key column pk sorts against the commit order, and all its
// events belong to one aggregate.
type fieldTable struct {
	service          string
	pkType, timeType string
	timeName         string
	settings         []string
	rowID            func(n int) string // as an operator types it; nil if no column is the row id
}

func fieldEventID(n int) string { return fmt.Sprintf("%08x-0000-4000-8000-00000000abcd", 0xf0000000-n) }

func (c fieldTable) create(f *e2e.Fixture) {
	f.Exec("DROP TABLE outbox")
	f.Exec(fmt.Sprintf("CREATE TABLE outbox (pk %s PRIMARY KEY, aggregate_id varchar(9), class varchar(99), meta text, payload text, %s %s NOT NULL, done int)", c.pkType, c.timeName, c.timeType))
	if f.AllowPurge().IsPostgres() {
		f.Exec("ALTER TABLE outbox OWNER TO cdc")
	}
	for _, setting := range append([]string{"COLUMN_AGGREGATE_TYPE=class|classname", "COLUMN_EVENT_TYPE=meta:$.type"}, c.settings...) {
		name, value, _ := strings.Cut(setting, "=")
		f.Env["OUTBOXD_"+name] = value
	}
}

// insert commits event n. It was created n hours after start.
func (c fieldTable) insert(f *e2e.Fixture, start time.Time, n int, payload string) {
	digits, created := strings.ReplaceAll(fieldEventID(n), "-", ""), start.Add(time.Duration(n)*time.Hour)
	pk := map[string]string{"bytea": `'\x` + digits + "'", "BINARY(16)": "0x" + digits, "char(32)": "'" + digits + "'"}[c.pkType]
	at := created.Format("'2006-01-02 15:04:05'")
	if c.timeType == "bigint" {
		at = fmt.Sprint(created.UnixMilli())
	}
	f.Exec(fmt.Sprintf(`INSERT INTO outbox VALUES (%s, 'a', 'App.%s', '{"id": "%s", "key": "a", "type": "made"}', %s, %s, NULL)`, pk, f.Types[0], fieldEventID(n), payload, at))
}

//test:tier nightly=member_without_a_row_id,no_row_id_on_MySQL
func TestOperationsWorkWhenRolesAreFields(t *testing.T) {
	t.Parallel()
	digits := func(n int) string { return strings.ReplaceAll(fieldEventID(n), "-", "") }
	upper := func(n int) string { return strings.ToUpper(fieldEventID(n)) }
	for name, c := range map[string]fieldTable{
		"binary id":                {"mysql", "BINARY(16)", "datetime", "OccurredOnUtc", []string{"COLUMN_ID=pk|uuid"}, upper},
		"bytea id and a Unix time": {"postgres", "bytea", "bigint", "happened", []string{"COLUMN_ID=pk|uuid", "COLUMN_TIMESTAMP=happened", "COLUMN_AGGREGATE_ID=meta:$.key"}, fieldEventID},
		"member with a row id":     {"mariadb", "char(32)", "bigint", "happened", []string{"COLUMN_ID=meta:$.id", "COLUMN_ROW_ID=pk", "COLUMN_TIMESTAMP=happened"}, digits},
		"no row id on MySQL":       {"mysql", "char(32)", "datetime", "Added", []string{"COLUMN_ID=meta:$.id"}, nil},
		"member without a row id":  {"postgres", "char(32)", "timestamptz", "sent_time", []string{"COLUMN_ID=meta:$.id"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.test(t)
		})
	}
}

func (c fieldTable) test(t *testing.T) {
	f := e2e.NewFixture(t, e2e.On(c.service)).WithTopics()
	c.create(f)
	start, typed := time.Now().UTC().Add(-10*time.Hour), c.rowID
	if typed == nil {
		typed = fieldEventID
	} else {
		f.Env["OUTBOXD_MARK_DELIVERED"] = "done = 1"
	}
	requireEvents := func(numbers ...int) {
		t.Helper()
		f.Tail.WaitRecords(t, len(numbers))
		var got, want []string
		for _, r := range harness.Records(t, f.Topics...) {
			got = append(got, e2e.EventID(r))
		}
		for _, n := range numbers {
			want = append(want, fieldEventID(n))
		}
		if !slices.Equal(got, want) {
			t.Fatalf("published %v, want %v", got, want)
		}
	}

	for n := 1; n <= 3; n++ {
		c.insert(f, start, n, "'{}'")
	}
	f.Env["OUTBOXD_START"] = "snapshot"
	if out := f.Run(0, "check"); !strings.Contains(out, `eventType="made"`) {
		t.Errorf("check shows no record:\n%s", out)
	}
	p := f.StartActive()
	requireEvents(1, 2, 3)
	if n := e2e.CountWarnings(p, "same creation time"); n != 0 {
		t.Errorf("%d warnings of equal times", n)
	}
	c.insert(f, start, 4, "NULL")
	e2e.RequireExit(t, p, 4, "event_refused")
	f.Run(0, "skip", "--id", typed(4), "--reason", "test", "--yes")
	p = f.StartActive()
	c.insert(f, start, 5, "'{}'")
	requireEvents(1, 2, 3, 5)
	if c.rowID != nil {
		harness.Eventually(t, "the delivered rows are marked", func() bool { return f.QueryString("SELECT count(done) FROM outbox") == "4" })
	}
	p.Stop(t)

	f.RequireReplay(0, 1, nil, "--id", typed(2))
	f.RequireReplay(0, 1, nil, "--aggregate", "a", "--until", start.Add(90*time.Minute).Format(time.RFC3339))
	requireEvents(1, 2, 3, 5, 2, 1)

	if c.rowID != nil {
		if r := f.Verify(0, "--from-id", typed(2), "--to-id", typed(1)).Report; r.Events != 2 || r.Matched != 2 {
			t.Errorf("verify reports %+v, want 2 matched events", r)
		}
		f.RequirePurge(2, nil, "--older-than", "7h30m")
	} else {
		e2e.RequireExit(t, f.RunProcess(2, "verify", "--from-id", typed(2)), 2, "table_unusable", "OUTBOXD_COLUMN_ROW_ID")
		e2e.RequireExit(t, f.RunProcess(2, "purge", "--older-than", "0s", "--yes"), 2, "table_unusable", "OUTBOXD_COLUMN_ROW_ID")
		e2e.RequireExit(t, f.Start("OUTBOXD_MARK_DELIVERED=done = 1"), 2, "table_unusable", "OUTBOXD_COLUMN_ROW_ID")
	}

	c.insert(f, start, 6, "'{}'")
	c.insert(f, start, 7, "'{}'")
	e2e.RequireExit(t, f.RunProcess(2, "teardown", "--yes"), 2, "decision_needed", "2 events are pending")
	if f.IsPostgres() { // on MySQL this needs a server of its own
		f.LosePosition()
		f.RecoverJSON(0, map[string]int{"delivered": c.remaining(), "fromTable": 2, "skipped": 1})
		requireEvents(1, 2, 3, 5, 2, 1, 6, 7)
	}
}

// remaining is the number of delivered rows that the test has not purged.
func (c fieldTable) remaining() int {
	if c.rowID == nil {
		return 4
	}
	return 2
}

// Only a sample shows whether rows with equal times share an aggregate that is a JSON member.
//
//test:tier nightly=mysql
func TestSnapshotWarnsOfMoreEqualTimesThanItSamples(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		c := fieldTable{v.Service, "char(32)", "bigint", "creation_time", []string{"COLUMN_ID=pk", "COLUMN_AGGREGATE_ID=meta:$.key"}, nil}
		f := e2e.NewFixture(t, v).WithTopics()
		c.create(f)
		rows := make([]string, 2200) // in pairs with one time
		for n := range rows {
			rows[n] = fmt.Sprintf(`(md5('%d'), 'a', 'App.%s', '{"key": %[1]d, "type": "made"}', '{}', %[3]d, NULL)`, n, f.Types[0], 1+n/2)
		}
		f.Exec("INSERT INTO outbox VALUES " + strings.Join(rows, ", "))
		p := f.StartActive("OUTBOXD_START=snapshot")
		f.Tail.WaitRecords(t, len(rows))
		if n := e2e.CountWarnings(p, "same creation time"); n != 1 {
			t.Errorf("%d warnings of equal times, want 1", n)
		}
	})
}
