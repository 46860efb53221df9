package position

import (
	"errors"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

func TestOwnedGTIDs(t *testing.T) {
	t.Parallel()
	const a, b = "dcd4f46f-0053-11f2-af95-02fc00000001", "87654321-0053-11f2-af95-02fc00000001"
	for owned, want := range map[string]string{
		"":                            "",
		a + ":2#20:1#19":              a + ":2:1",
		a + ":1#22" + b + ":7#23":     a + ":1," + b + ":7",
		a + ":1#22" + a + ":tag:1#23": a + ":1," + a + ":tag:1",
		a + ":1#22,\n" + b + ":7#23":  a + ":1," + b + ":7",
	} {
		if got := ownedGTIDs(owned); got != want {
			t.Errorf("ownedGTIDs(%q) = %q, want %q", owned, got, want)
		}
	}
}

// A transaction that commits 5 s after its insert matches however the primary or a replica logged it. One with the same
// GTID from another time does not.
func TestCommitWindowMatchesReplicas(t *testing.T) {
	t.Parallel()
	const written, committed = 1_796_042_000, 1_796_042_005
	for name, gtid := range map[string]uint32{"primary, and a replica of 11.8": committed, "replica of 10.11": written} {
		l := &binlogtest.Log{Offset: 4, ServerID: 1, Timestamp: written - 100}
		events := []binlogtest.Bytes{l.MariaDBGTID(0, 6, 0), l.OutboxMap(), l.OutboxInsert(1), l.XID()}
		l.Timestamp = gtid
		events = append(events, l.MariaDBGTID(0, 7, 0))
		l.Timestamp = written
		events = append(events, l.OutboxMap(), l.OutboxInsert(2))
		l.Timestamp = gtid
		events = append(events, l.XID())
		l.Timestamp = committed + 1000
		events = append(events, l.MariaDBGTID(0, 8, 0))
		found := commitWindow{gtid: mysql.MariadbGTID{ServerID: 1, SequenceNumber: 7}}
		var err error
		for _, b := range events {
			var e binlog.Event
			perr := e.Parse(b, false)
			if perr != nil {
				t.Fatal(perr)
			}
			if err == nil {
				err = found.observe(e, binlog.Coordinates{})
			}
		}
		if !errors.Is(err, client.ErrStopScan) {
			t.Errorf("%s: got %v", name, err)
		}
		for at, same := range map[int64]bool{written - 1: false, written: true, committed - 1: true, committed: true, committed + 100: false} {
			stored := time.Unix(at, 0).UTC()
			if got := (Position{LastCommit: stored}).CheckCommitTime(found.nearest(stored)) == nil; got != same {
				t.Errorf("%s: a commit %d s after the rows matches: %v", name, at-written, got)
			}
		}
	}
}
