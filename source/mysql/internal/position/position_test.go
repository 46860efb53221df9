package position

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

var (
	inFile  = Position{ServerUUID: binlogtest.ServerA.String(), File: "binlog.000001", Offset: 4}
	byGTID  = Position{ByGTID: true, GTIDs: binlogtest.ServerA.String() + ":1-10", File: "binlog.000001", Offset: 4}
	mariadb = Position{MariaDB: true, ByGTID: true, GTIDs: "0-1-10", File: "binlog.000001", Offset: 4}
)

func TestPositionRoundTrip(t *testing.T) {
	t.Parallel()
	tagged := byGTID
	tagged.GTIDs = binlogtest.ServerA.String() + ":1-10:tag:5-7," + binlogtest.ServerB.String() + ":3"
	odd := inFile
	odd.File, odd.Offset = "log &=?.000001", 1<<40
	dated := mariadb
	dated.GTIDs, dated.LastGTID, dated.LastOffset, dated.LastCommit = "0-1-10,5-2-7", "5-2-7", 1000, time.Unix(1_796_042_096, 0).UTC()
	tagged.LastGTID, tagged.LastCommit = binlogtest.ServerA.String()+":tag:7", time.UnixMicro(binlogtest.CommitMicros).UTC()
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

func TestParseRejectsMalformedPositions(t *testing.T) {
	t.Parallel()
	for _, p := range []source.Position{
		"", "x", "my1", "my2?by=file&file=f&pos=4&uuid=u", "pg1?by=file", "my1?by=file&file=f&uuid=u", "my1?by=file&file=f&pos=-1&uuid=u", "my1?by=file&file=f&pos=4",
		"my1?by=file&file=&pos=4&uuid=u", "my1?by=x&file=f&pos=4", "my1?by=gtid&file=f&pos=4&gtids=x:1", "my1?by=gtid&file=f&pos=4&gtids=" + source.Position(binlogtest.ServerA.String()),
		"maria1?by=gtid&file=f&pos=4&gtids=0-1", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&at=x", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&last=x", "maria1?by=gtid&file=f&pos=4&gtids=0-1-2&from=x",
		"my1?by=file&file=f&pos=4&uuid=u&born=-1", "my1?%zz",
	} {
		if got, err := Parse(p); err == nil {
			t.Errorf("%q was accepted as %+v", p, got)
		}
	}
}

func FuzzPosition(f *testing.F) {
	for _, p := range []Position{inFile, byGTID, mariadb} {
		f.Add(string(p.Encode()))
	}
	f.Add("my1?by=gtid&file=&pos=4&gtids=x:1")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := Parse(source.Position(text))
		if err != nil {
			return
		}
		again, err := Parse(p.Encode())
		if err != nil || again != p {
			t.Errorf("%q became %+v (%v)", text, again, err)
		}
	})
}
