package mysql

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

func TestPlaceRoundTrip(t *testing.T) {
	t.Parallel()
	tagged := byGTID
	tagged.gtids = serverA.String() + ":1-10:tag:5-7," + serverB.String() + ":3"
	odd := inFile
	odd.file, odd.pos = "log &=?.000001", 1<<40
	dated := mariadb
	dated.gtids, dated.last, dated.from, dated.at = "0-1-10,5-2-7", "5-2-7", 1000, time.Unix(1_796_042_096, 0).UTC()
	tagged.last, tagged.at = serverA.String()+":tag:7", time.UnixMicro(commitMicros).UTC()
	fresh := inFile
	fresh.born = 1_796_042_096
	empty := mariadb
	empty.gtids = ""
	for _, p := range []place{inFile, byGTID, mariadb, tagged, odd, dated, fresh, empty} {
		got, err := parsePlace(p.position())
		if err != nil || got != p {
			t.Errorf("%+v became %+v (%v) by %q", p, got, err, p.position())
		}
	}
}

func TestPlaceRefuses(t *testing.T) {
	t.Parallel()
	for _, p := range []source.Position{
		"", "x", "my1", "my2?by=file&file=f&pos=4&uuid=u", "pg1?by=file", "my1?by=file&file=f&uuid=u", "my1?by=file&file=f&pos=-1&uuid=u", "my1?by=file&file=f&pos=4",
		"my1?by=file&file=&pos=4&uuid=u", "my1?by=x&file=f&pos=4", "my1?by=gtid&file=f&pos=4&gtids=x:1", "my1?by=gtid&file=f&pos=4&gtids=" + source.Position(serverA.String()),
		"maria1?by=gtid&file=f&pos=4&gtids=0-1", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&at=x", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&last=x", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&from=x",
		"my1?by=file&file=f&pos=4&uuid=u&born=-1", "my1?%zz",
	} {
		if got, err := parsePlace(p); err == nil {
			t.Errorf("%q passes as %+v", p, got)
		}
	}
}

// Who reads the log after us gets file, offset and GTIDs, or is told why they are not enough.
func TestCoordinates(t *testing.T) {
	t.Parallel()
	at := place{byGTID: true, gtids: "ac636c28-fa21-11f1-b8b6-02fc00000001:1-9", file: "binlog.000002", pos: 194}
	file, pos, gtids, err := Coordinates(at.position())
	if file != at.file || pos != at.pos || gtids != at.gtids || err != nil {
		t.Errorf("%s %d %s %v", file, pos, gtids, err)
	}
	held, unread := at, at
	held.heldFile, held.heldPos = "binlog.000001", 4
	unread.file, unread.pos = "", 0
	for want, p := range map[string]place{"XA transaction": held, "snapshot": at.reading(&snapshot.Cursor{}), "no file": unread} {
		if _, _, _, err := Coordinates(p.position()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestDescribePosition(t *testing.T) {
	t.Parallel()
	cursor := releasedPositions["maria2-gtid"].snapshot
	mariaFile := mariadb
	mariaFile.byGTID = false
	for p, want := range map[source.Position]string{
		inFile.position():                  "binlog.000001:4",
		byGTID.position():                  serverA.String() + ":1-10",
		mariadb.position():                 "0-1-10",
		mariaFile.position():               "binlog.000001:4",
		place{byGTID: true}.position():     "empty GTID set",
		mariadb.reading(cursor).position(): "0-1-10 (snapshot in progress)",
		snapshot.Pair{Known: mariadb.position(), New: mariadb.reading(cursor).position()}.Position(): "0-1-10 (adding tables)",
		"pg1?lsn=0/1": "",
		"":            "",
	} {
		if got := DescribePosition(p); got != want {
			t.Errorf("DescribePosition(%q) = %q, want %q", p, got, want)
		}
	}
}
