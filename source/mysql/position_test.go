package mysql

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/snapshot"
)

var (
	inFile  = position.Position{ServerUUID: binlogtest.ServerA.String(), File: "binlog.000001", Offset: 4}
	byGTID  = position.Position{ByGTID: true, GTIDs: binlogtest.ServerA.String() + ":1-10", File: "binlog.000001", Offset: 4}
	mariadb = position.Position{MariaDB: true, ByGTID: true, GTIDs: "0-1-10", File: "binlog.000001", Offset: 4}
)

// Coordinates returns the file, offset and GTIDs, or explains why another reader cannot use them.
func TestCoordinates(t *testing.T) {
	t.Parallel()
	at := position.Position{ByGTID: true, GTIDs: "ac636c28-fa21-11f1-b8b6-02fc00000001:1-9", File: "binlog.000002", Offset: 194}
	file, pos, gtids, err := Coordinates(at.Encode())
	if file != at.File || pos != at.Offset || gtids != at.GTIDs || err != nil {
		t.Errorf("%s %d %s %v", file, pos, gtids, err)
	}
	held, unread := at, at
	held.XAFile, held.XAOffset = "binlog.000001", 4
	unread.File, unread.Offset = "", 0
	for want, p := range map[string]position.Position{"XA transaction": held, "snapshot": at.WithSnapshot(&snapshot.Cursor{}), "no file": unread} {
		if _, _, _, err := Coordinates(p.Encode()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestDescribePosition(t *testing.T) {
	t.Parallel()
	cursor := &snapshot.Cursor{At: time.Unix(1, 0), Tables: []snapshot.Table{{Name: "outbox", Order: []string{"id"}, Through: []string{"9"}}}}
	mariaFile := mariadb
	mariaFile.ByGTID = false
	for p, want := range map[source.Position]string{
		inFile.Encode():                          "binlog.000001:4",
		byGTID.Encode():                          binlogtest.ServerA.String() + ":1-10",
		mariadb.Encode():                         "0-1-10",
		mariaFile.Encode():                       "binlog.000001:4",
		position.Position{ByGTID: true}.Encode(): "empty GTID set",
		mariadb.WithSnapshot(cursor).Encode():    "0-1-10 (snapshot in progress)",
		snapshot.Pair{Known: mariadb.Encode(), New: mariadb.WithSnapshot(cursor).Encode()}.Position(): "0-1-10 (adding tables)",
		"pg1?lsn=0/1": "",
		"":            "",
	} {
		if got := DescribePosition(p); got != want {
			t.Errorf("DescribePosition(%q) = %q, want %q", p, got, want)
		}
	}
}
