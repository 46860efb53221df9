package ledger

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestMappingFormatIsStable(t *testing.T) {
	t.Parallel()
	const stored = `{"tables":{"t":{"recorded":true,"row_id":"seq","filtered":true}}}`
	l := reload(t, stored)
	expect.Equal(t, "mapping", l.EnsureTable("t").Mapping, Mapping{RowID: "seq", Filtered: true})
	expect.Equal(t, "encoded ledger", l.EncodeFor(nil), stored)
}

func TestRemapExcludesRowsThatCannotBeIdentified(t *testing.T) {
	byID, bySeq, filtered := Mapping{RowID: "id"}, Mapping{RowID: "seq"}, Mapping{RowID: "id", Filtered: true}
	skip := func(l *Ledger) { l.Skip("t", []byte("7")) }
	for name, c := range map[string]struct {
		from, to Mapping
		record   func(*Ledger)
		parked   bool
		want     Kind
	}{
		"same mapping":            {from: byID, to: byID, record: skip, parked: true},
		"no recorded mapping":     {to: bySeq, record: skip},
		"filter added":            {from: byID, to: filtered, record: skip},
		"filter removed":          {from: filtered, to: byID, want: LeftOut},
		"row id, all delivered":   {from: byID, to: bySeq},
		"row id after a skip":     {from: byID, to: bySeq, record: skip, want: LeftOut},
		"row id with parked rows": {from: byID, to: bySeq, parked: true, want: LeftOut},
		"row id with an open gap": {from: byID, to: bySeq, record: func(l *Ledger) { l.AddGap("test") }, want: Gap},
	} {
		t.Run(name, func(t *testing.T) {
			l := &Ledger{Tables: map[string]*Table{"t": {Recorded: true, Mapping: c.from}}}
			if c.record != nil {
				c.record(l)
			}
			l, err := Parse(l.EncodeFor(nil))
			if err != nil {
				t.Fatal(err)
			}
			l.Remap(map[string]Mapping{"t": c.to}, c.parked)
			var existing source.RowSet
			existing.Add([]byte("1"), time.Time{})
			l.Seal(map[string]source.RowSet{"t": existing})
			old, later := l.Lookup("t", []byte("1"), time.Time{}), l.Lookup("t", []byte("2"), time.Time{})
			expect.Equal(t, "exclusion of an existing row", old.Kind, c.want)
			expect.Equal(t, "exclusion of a later row", later.Kind, "")
			expect.Equal(t, "mapping", l.Tables["t"].Mapping, c.to)
		})
	}
}
