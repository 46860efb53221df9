package txn

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// alteredIDs is an UpdateWatcher for which the column raw is not published.
type alteredIDs []string

func (*alteredIDs) Columns(*source.Table) (id string, published []string) {
	return "id", []string{"id", "k", "payload"}
}

func (a *alteredIDs) Altered(_ string, ids [][]byte) {
	for _, id := range ids {
		*a = append(*a, string(id))
	}
}

func TestUpdatesOfPublishedColumnsAreReported(t *testing.T) {
	t.Parallel()
	// These are bitmaps of binlogtest.OutboxColumns.
	const id, k, payload, raw, all = 1, 2, 4, 8, 15
	row := func(id uint64, payload int16, raw string) wire {
		return binlogtest.OutboxRow(id, "k", binlogtest.SmallJSON(payload), raw)
	}
	// An image begins with the bitmap of its NULLs.
	nullPayload := wire{payload}.Uint(8, 7).Uint(2, 1).Text("k").Byte(1).Text("a")
	nullRaw := wire{raw}.Uint(8, 7).Uint(2, 1).Text("k").Uint(4, uint64(len(binlogtest.SmallJSON(1)))).Text(string(binlogtest.SmallJSON(1)))
	key := func(text string) wire { return wire{0}.Uint(2, uint64(len(text))).Text(text) }
	idAndKey := wire{0}.Uint(8, 7).Uint(2, 1).Text("k")

	for name, c := range map[string]struct {
		inBefore, inAfter int
		images            []wire // before and after, for each row
		want              string
	}{
		"to another value":            {all, all, []wire{row(7, 1, "a"), row(7, 2, "a")}, "7"},
		"from NULL":                   {all, all, []wire{nullPayload, row(7, 1, "a")}, "7"},
		"to NULL":                     {all, all, []wire{row(7, 1, "a"), nullPayload}, "7"},
		"from NULL to NULL":           {all, all, []wire{nullPayload, nullPayload}, ""},
		"of another column from NULL": {all, all, []wire{nullRaw, row(7, 1, "a")}, ""},
		"of the id":                   {all, all, []wire{row(7, 1, "a"), row(8, 1, "a")}, "8"},
		"of some of the rows":         {all, all, []wire{row(6, 1, "a"), row(6, 2, "a"), row(7, 1, "a"), row(7, 1, "b"), row(8, 1, "a"), row(8, 2, "a")}, "6 8"},
		"without the id afterwards":   {id | k, k, []wire{idAndKey, key("other")}, "7"},
		"without the earlier value":   {id, k, []wire{wire{0}.Uint(8, 7), key("k")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var altered alteredIDs
			cfg := testConfig(inFile)
			cfg.Updates = &altered
			d := newTestDecoder(cfg, position.StartExactly(inFile))

			header := wire{}.Uint(6, 77).Uint(2, 1).Uint(2, 2) // the table, the flags, and no extra data
			body := append(header.LengthEncoded(4).Byte(c.inBefore).Byte(c.inAfter), slices.Concat(c.images...)...)
			l := &binlogtest.Log{Offset: 4}
			mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Event(binlog.EventUpdateRows, body), l.XID())
			expect.Equal(t, "altered rows", strings.Join(altered, " "), c.want)
		})
	}
}
