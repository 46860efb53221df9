package postgres

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/snapshot"
)

func TestDescribePosition(t *testing.T) {
	t.Parallel()
	pos := position.Position{System: "7", Timeline: 1, Database: "d", Slot: "s", LSN: 0x2D9DE80}
	cursor := &snapshot.Cursor{At: time.Now(), Tables: []snapshot.Table{{Name: "t", Order: []string{"id"}, Through: []string{"1"}}}}
	for p, want := range map[source.Position]string{
		pos.Encode():                      "0/2D9DE80",
		pos.WithSnapshot(cursor).Encode(): "0/2D9DE80 (snapshot in progress)",
		snapshot.Pair{Known: pos.Encode(), New: pos.Encode()}.Position(): "0/2D9DE80 (adding tables)",
		"my1?file=binlog.000001": "",
		"":                       "",
	} {
		if got := DescribePosition(p); got != want {
			t.Errorf("DescribePosition(%q) = %q, want %q", p, got, want)
		}
	}
}
