package binlog

import (
	"testing"

	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

func TestParseGTIDText(t *testing.T) {
	t.Parallel()
	for _, text := range []string{binlogtest.ServerA.String() + ":7", binlogtest.ServerB.String() + ":tag:1000000"} {
		if g, err := ParseGTIDText(text); err != nil || g.String() != text {
			t.Errorf("%q became %s, %v", text, g, err)
		}
	}
	for _, text := range []string{"", "x", binlogtest.ServerA.String(), binlogtest.ServerA.String() + ":x", "x:1", binlogtest.ServerA.String() + ":t:1:2"} {
		if _, err := ParseGTIDText(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

// MySQL 5.6 logs only the GTID, 5.7 adds a logical clock, and 8.0 adds the commit time and, if it differs, the original
// one.
func TestParseGTIDOfOlderServers(t *testing.T) {
	t.Parallel()
	bare := append(wire{1}, binlogtest.ServerA[:]...).Uint(8, 7)
	clock := append(wire{}, bare...).Byte(2).Uint(8, 3).Uint(8, 4)
	for name, c := range map[string]struct {
		body                wire
		committed, original uint64
	}{
		"5.6":              {bare.Byte(0), 0, 0},
		"5.7":              {clock, 0, 0},
		"8.0":              {append(wire{}, clock...).Uint(7, binlogtest.CommitMicros).LengthEncoded(300).Uint(4, 80036), binlogtest.CommitMicros, binlogtest.CommitMicros},
		"8.0, a replica's": {append(wire{}, clock...).Uint(7, binlogtest.CommitMicros|1<<55).Uint(7, binlogtest.CommitMicros-5).LengthEncoded(300).Uint(4, 80036|1<<31).Uint(4, 80036), binlogtest.CommitMicros, binlogtest.CommitMicros - 5},
	} {
		g, err := ParseGTID(c.body)
		if err != nil || g.Number != 7 || g.UUID != binlogtest.ServerA || g.CommitMicros != c.committed || g.OriginalCommitMicros != c.original {
			t.Errorf("%s: %+v, %v", name, g, err)
		}
	}
}
