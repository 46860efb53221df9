package txn

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

func TestPositionsWithinABatchHaveTheirOwnAliases(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	insert := func(table string) {
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(77, "shop", table, true, binlogtest.OutboxColumns...), l.OutboxInsert(1), l.XID())
	}
	mustFeed(t, d, l.AnonymousGTID(), l.Query("RENAME TABLE outbox TO events"))
	insert("events")
	insert("events")
	mustFeed(t, d, l.AnonymousGTID(), l.Query("RENAME TABLE events TO outbox"))
	insert("outbox")
	b, _ := d.NextBatch()
	for rows, want := range map[int]string{1: "shop.outbox:shop.events:w", 3: ""} {
		if at, err := position.Parse(b.At(rows)); err != nil || at.Renamed != want {
			t.Errorf("after %d rows: %q, %v", rows, at.Renamed, err)
		}
	}
	if _, err := position.Parse(b.Position + "&renamed=x"); err == nil {
		t.Error("a malformed alias was accepted")
	}
}

func TestRenameIntoFilteredDatabaseStops(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	d.Lookup.IsLogged = func(sqltext.TableName) (bool, error) { return false, nil }
	f := fault.As(feed(d, l.AnonymousGTID(), l.Query("RENAME TABLE outbox TO ignored.outbox")))
	if f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Fix.String(), "outboxd recover") || d.cursor.at.Offset != 4 {
		t.Errorf("%v at %d", f, d.cursor.at.Offset)
	}
}

func TestExchangePartitionWarns(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	setLogger(d, zap.New(core))
	for text, want := range map[string]int{
		"ALTER TABLE outbox EXCHANGE PARTITION p WITH TABLE x": 1, "ALTER TABLE x EXCHANGE PARTITION p WITH TABLE outbox": 1, "ALTER TABLE outbox IMPORT TABLESPACE": 1,
		"ALTER TABLE x EXCHANGE PARTITION p WITH TABLE y": 0, "ALTER TABLE outbox DROP PARTITION p": 0,
	} {
		mustFeed(t, d, l.AnonymousGTID(), l.Query(text))
		if got := len(logs.TakeAll()); got != want {
			t.Errorf("%s: %d warnings", text, got)
		}
	}
}

func TestMissingTableStopsOnlyIfUnexplained(t *testing.T) {
	t.Parallel()
	for text, stops := range map[string]bool{"DROP TABLE orders": true, "DROP TABLE outbox": false, "RENAME TABLE outbox TO x": false, "DROP DATABASE shop": false} {
		l, d, exists, now := &binlogtest.Log{Offset: 4}, testDecoder(inFile), true, time.Now()
		d.Lookup.TableExists = func(sqltext.TableName) (bool, error) { return exists, nil }
		if err := d.RunPeriodicChecks(now); err != nil {
			t.Fatal(err)
		}
		exists = false
		mustFeed(t, d, l.AnonymousGTID(), l.Query(text))
		if err := d.RunPeriodicChecks(now.Add(presenceInterval)); (err != nil) != stops {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestReportsUnloggedRows(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]int{
		"RENAME TABLE outbox TO old, ghost TO outbox":                1,
		"RENAME TABLE outbox TO old, a TO b, b TO outbox":            1,
		"DROP TABLE outbox; ALTER TABLE x RENAME outbox":             1,
		"RENAME TABLE outbox TO x; RENAME TABLE x TO old, y TO x":    1,
		"RENAME TABLE outbox TO x; ALTER TABLE x IMPORT TABLESPACE":  1,
		"ALTER TABLE outbox EXCHANGE PARTITION p WITH TABLE x":       1,
		"ALTER TABLE x EXCHANGE PARTITION p WITH TABLE outbox":       1,
		"ALTER TABLE outbox IMPORT PARTITION p TABLESPACE":           1,
		"ALTER TABLE outbox CONVERT TABLE x TO PARTITION p DEFAULT":  1,
		"ALTER TABLE x CONVERT PARTITION p TO TABLE outbox":          1,
		"BEGIN; UPDATE orders SET x = 1; UPDATE orders SET x = 2":    2, // the second has no warning
		"BEGIN; SELECT shop.place(1)":                                1,
		"BEGIN; INSERT INTO mysql.rds_heartbeat2 VALUES (1)":         0,
		"RENAME TABLE outbox TO x, x TO outbox":                      0,
		"RENAME TABLE outbox TO x; RENAME TABLE x TO outbox":         0,
		"RENAME TABLE x TO y":                                        0,
		"DROP TABLE outbox; CREATE TABLE outbox LIKE x":              0,
		"ALTER TABLE outbox CONVERT PARTITION p TO TABLE x":          0,
		"ALTER TABLE outbox ADD COLUMN x INT; TRUNCATE TABLE outbox": 0,
	} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		var got []string
		d.Lookup.Unlogged = func(name sqltext.TableName) { got = append(got, name.Name) }
		for text := range strings.SplitSeq(script, "; ") {
			if !d.tx.isOpen() {
				mustFeed(t, d, l.AnonymousGTID())
			}
			mustFeed(t, d, l.Query(text))
		}
		equal(t, script, got, slices.Repeat([]string{"outbox"}, want)...)
	}
}
