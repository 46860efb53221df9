package mysql

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
)

func TestPositionsWithinABatchHaveTheirOwnAliases(t *testing.T) {
	t.Parallel()
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	insert := func(table string) {
		mustFeed(t, d, l.AnonymousGTID(), l.query("BEGIN"), l.tableMap(77, "shop", table, true, OutboxColumns...), l.OutboxInsert(1), l.XID())
	}
	mustFeed(t, d, l.AnonymousGTID(), l.query("RENAME TABLE outbox TO events"))
	insert("events")
	insert("events")
	mustFeed(t, d, l.AnonymousGTID(), l.query("RENAME TABLE events TO outbox"))
	insert("outbox")
	b, _ := d.NextBatch()
	for rows, want := range map[int]string{1: "shop.outbox:shop.events:w", 3: ""} {
		if at, err := Parse(b.At(rows)); err != nil || at.renamed != want {
			t.Errorf("after %d rows: %q, %v", rows, at.renamed, err)
		}
	}
	if _, err := Parse(b.Position + "&renamed=x"); err == nil {
		t.Error("a malformed alias was accepted")
	}
}

func TestRenameIntoFilteredDatabaseStops(t *testing.T) {
	t.Parallel()
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	d.catalog = &catalog{isLogged: func(TableName) (bool, error) { return false, nil }}
	f := fault.As(feed(d, l.AnonymousGTID(), l.query("RENAME TABLE outbox TO ignored.outbox")))
	if f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Fix, "checkpoint set") || d.at.Offset != 4 {
		t.Errorf("%v at %d", f, d.at.Offset)
	}
}

func TestExchangePartitionWarns(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	d.log = zap.New(core)
	for text, want := range map[string]int{
		"ALTER TABLE outbox EXCHANGE PARTITION p WITH TABLE x": 1, "ALTER TABLE x EXCHANGE PARTITION p WITH TABLE outbox": 1, "ALTER TABLE outbox IMPORT TABLESPACE": 1,
		"ALTER TABLE x EXCHANGE PARTITION p WITH TABLE y": 0, "ALTER TABLE outbox DROP PARTITION p": 0,
	} {
		mustFeed(t, d, l.AnonymousGTID(), l.query(text))
		if got := len(logs.TakeAll()); got != want {
			t.Errorf("%s: %d warnings", text, got)
		}
	}
}

func TestMissingTableStopsOnlyIfUnexplained(t *testing.T) {
	t.Parallel()
	for text, stops := range map[string]bool{"DROP TABLE orders": true, "DROP TABLE outbox": false, "RENAME TABLE outbox TO x": false, "DROP DATABASE shop": false} {
		l, d, exists, now := &Log{Offset: 4}, testDecoder(inFile), true, time.Now()
		d.catalog = &catalog{exists: func(TableName) (bool, error) { return exists, nil }}
		if err := d.checkPresence(now); err != nil {
			t.Fatal(err)
		}
		exists = false
		mustFeed(t, d, l.AnonymousGTID(), l.query(text))
		if err := d.checkPresence(now.Add(presenceInterval)); (err != nil) != stops {
			t.Errorf("%s: %v", text, err)
		}
	}
}
