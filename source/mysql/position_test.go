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
	tagged.GTIDs = serverA.String() + ":1-10:tag:5-7," + serverB.String() + ":3"
	odd := inFile
	odd.File, odd.Offset = "log &=?.000001", 1<<40
	dated := mariadb
	dated.GTIDs, dated.LastGTID, dated.LastOffset, dated.LastCommit = "0-1-10,5-2-7", "5-2-7", 1000, time.Unix(1_796_042_096, 0).UTC()
	tagged.LastGTID, tagged.LastCommit = serverA.String()+":tag:7", time.UnixMicro(commitMicros).UTC()
	fresh := inFile
	fresh.FileCreated = 1_796_042_096
	empty := mariadb
	empty.GTIDs = ""
	for _, p := range []Position{inFile, byGTID, mariadb, tagged, odd, dated, fresh, empty} {
		got, err := Parse(p.Encode())
		if err != nil || got != p {
			t.Errorf("%+v became %+v (%v) by %q", p, got, err, p.Encode())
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
		if got, err := Parse(p); err == nil {
			t.Errorf("%q passes as %+v", p, got)
		}
	}
}

// Who reads the log after us gets file, offset and GTIDs, or is told why they are not enough.
func TestCoordinates(t *testing.T) {
	t.Parallel()
	at := Position{ByGTID: true, GTIDs: "ac636c28-fa21-11f1-b8b6-02fc00000001:1-9", File: "binlog.000002", Offset: 194}
	file, pos, gtids, err := Coordinates(at.Encode())
	if file != at.File || pos != at.Offset || gtids != at.GTIDs || err != nil {
		t.Errorf("%s %d %s %v", file, pos, gtids, err)
	}
	held, unread := at, at
	held.XAFile, held.XAOffset = "binlog.000001", 4
	unread.File, unread.Offset = "", 0
	for want, p := range map[string]Position{"XA transaction": held, "snapshot": at.WithSnapshot(&snapshot.Cursor{}), "no file": unread} {
		if _, _, _, err := Coordinates(p.Encode()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestDescribePosition(t *testing.T) {
	t.Parallel()
	cursor := releasedPositions["maria2-gtid"].snapshot
	mariaFile := mariadb
	mariaFile.ByGTID = false
	for p, want := range map[source.Position]string{
		inFile.Encode():                       "binlog.000001:4",
		byGTID.Encode():                       serverA.String() + ":1-10",
		mariadb.Encode():                      "0-1-10",
		mariaFile.Encode():                    "binlog.000001:4",
		Position{ByGTID: true}.Encode():       "empty GTID set",
		mariadb.WithSnapshot(cursor).Encode(): "0-1-10 (snapshot in progress)",
		snapshot.Pair{Known: mariadb.Encode(), New: mariadb.WithSnapshot(cursor).Encode()}.Position(): "0-1-10 (adding tables)",
		"pg1?lsn=0/1": "",
		"":            "",
	} {
		if got := DescribePosition(p); got != want {
			t.Errorf("DescribePosition(%q) = %q, want %q", p, got, want)
		}
	}
}
