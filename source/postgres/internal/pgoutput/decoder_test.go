package pgoutput

import (
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

func testDecoder(messages ...wiretest.Message) (*Decoder, error) {
	d := NewDecoder(Config{
		Start:  position.Position{System: "7", Timeline: 1, Database: "d", Slot: "s", Publication: 2, LSN: 1},
		Tables: []pgsql.Table{{Schema: "public", Name: "outbox"}}, Logger: zap.NewNop(),
	})
	for _, m := range messages {
		if err := d.Decode(m, false); err != nil {
			return d, err
		}
	}
	return d, nil
}

func TestDecodeTransaction(t *testing.T) {
	t.Parallel()
	d, err := testDecoder(
		wiretest.Begin(0x100),
		wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...),
		wiretest.Relation(2, "public", "orders", wiretest.Col("id", 20)),
		wiretest.Insert(1, "1", "k", `{"a": 1}`, `\x00ff`),
		wiretest.Insert(2, "77"),
		wiretest.Insert(1, "2", nil, "", wiretest.Unchanged),
		wiretest.Commit(0x100, 0x130),
	)
	if err != nil {
		t.Fatal(err)
	}
	b, lsn, ok := d.NextBatch()
	if !ok || lsn != 0x130 || len(b.Rows) != 2 {
		t.Fatalf("batch %+v, lsn %s, %t", b, lsn, ok)
	}
	if p, err := position.Parse(b.Position); err != nil || p.LSN != 0x130 {
		t.Errorf("position %q, want the end of the commit", b.Position)
	}
	first, second := b.Rows[0], b.Rows[1]
	if want := len(`1k{"a": 1}\x00ff`); int(first.Size) < want {
		t.Errorf("Size = %d, want at least %d", first.Size, want)
	}
	if !first.Tx.CommitAt.Equal(wiretest.CommitTime) || first.Tx != second.Tx || first.Index != 0 || second.Index != 1 {
		t.Errorf("rows %+v, %+v", first, second)
	}
	for i, want := range []source.Value{
		{Data: []byte("1"), State: source.Present}, {Data: []byte("k"), State: source.Present},
		{Data: []byte(`{"a": 1}`), State: source.Present}, {Data: []byte{0, 0xff}, State: source.Present},
	} {
		if got := first.Values[i]; string(got.Data) != string(want.Data) || got.State != want.State {
			t.Errorf("column %d is %q (%d), want %q (%d)", i, got.Data, got.State, want.Data, want.State)
		}
	}
	if second.Values[1].State != source.Null || second.Values[2].State != source.Present || second.Values[3].State != source.Absent {
		t.Errorf("NULL, empty and unchanged are not distinguished: %+v", second.Values)
	}
	if _, _, ok := d.NextBatch(); ok || !d.Idle() {
		t.Error("the decoder is not empty")
	}
}

// Each row is decoded with the latest Relation message, even within a transaction.
func TestDecodeSchemaChange(t *testing.T) {
	t.Parallel()
	d, err := testDecoder(
		wiretest.Begin(0x100),
		wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20), wiretest.Col("b", 25)),
		wiretest.Insert(1, "1", "x"),
		wiretest.Relation(1, "public", "outbox", wiretest.Col("b", 25), wiretest.Col("id", 20), wiretest.Col("c", 25)),
		wiretest.Insert(1, "y", "2", "z"),
		wiretest.Commit(0x100, 0x130),
	)
	if err != nil {
		t.Fatal(err)
	}
	b, _, _ := d.NextBatch()
	for i, want := range []string{"1", "2"} {
		r := b.Rows[i]
		if got := string(r.Values[r.Table.Column("id")].Data); got != want {
			t.Errorf("row %d has id %q, want %q", i, got, want)
		}
	}
}

func TestDecodeTypeNames(t *testing.T) {
	t.Parallel()
	d, err := testDecoder(
		wiretest.Message{'Y'}.U32(70001).Str("shop").Str("mood"),
		wiretest.Relation(1, "public", "outbox", wiretest.Col("m", 70001), wiretest.Col("j", 114)),
	)
	if err != nil {
		t.Fatal(err)
	}
	columns := d.tables.relations[1].table.Columns
	if columns[0].Type != "shop.mood" || columns[0].Kind != source.Text || columns[1].Kind != source.JSON {
		t.Errorf("columns %+v", columns)
	}
}

func TestBatchAtReturnsCommitPositions(t *testing.T) {
	t.Parallel()
	d, _ := testDecoder(
		wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20)),
		wiretest.Begin(0x100), wiretest.Insert(1, "1"), wiretest.Insert(1, "2"), wiretest.Commit(0x100, 0x130),
		wiretest.Begin(0x180), wiretest.Commit(0x180, 0x190),
		wiretest.Begin(0x200), wiretest.Insert(1, "3"), wiretest.Commit(0x200, 0x230),
	)
	b, _, _ := d.NextBatch()
	for n, want := range []uint64{0, 0, 0x190, 0x230, 0} {
		var got uint64
		if p := b.At(n); p != "" {
			at, err := position.Parse(p)
			if err != nil {
				t.Fatal(err)
			}
			got = uint64(at.LSN)
		}
		if got != want {
			t.Errorf("after %d rows: %#x, want %#x", n, got, want)
		}
	}
}

func TestBatchSeparatesCommittedRowsFromOpenTransaction(t *testing.T) {
	t.Parallel()
	d, _ := testDecoder(
		wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20)),
		wiretest.Begin(0x100), wiretest.Insert(1, "1"), wiretest.Commit(0x100, 0x130),
		wiretest.Begin(0x200), wiretest.Insert(1, "2"),
	)
	b, lsn, ok := d.NextBatch()
	if !ok || lsn != 0x130 || len(b.Rows) != 1 {
		t.Fatalf("batch of %d rows, lsn %s", len(b.Rows), lsn)
	}
	if _, _, ok := d.NextBatch(); ok {
		t.Fatal("part of a small transaction was returned")
	}
	for range batchRows {
		if err := d.Decode(wiretest.Insert(1, "3"), false); err != nil {
			t.Fatal(err)
		}
	}
	b, _, ok = d.NextBatch()
	if !ok || b.Position != "" || len(b.Rows) != batchRows+1 {
		t.Errorf("piece of %d rows with position %q", len(b.Rows), b.Position)
	}
	if err := d.Decode(wiretest.Commit(0x200, 0x230), false); err != nil {
		t.Fatal(err)
	}
	if b, lsn, ok = d.NextBatch(); !ok || lsn != 0x230 || len(b.Rows) != 0 {
		t.Errorf("commit of a split transaction: %+v", b)
	}
}

func TestDecodeRejectsInvalidMessages(t *testing.T) {
	t.Parallel()
	rel := wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...)
	begin := wiretest.Begin(1)
	for name, c := range map[string]struct {
		messages []wiretest.Message
		want     string
	}{
		"unknown message":           {[]wiretest.Message{{'?', 1}}, "unknown message type"},
		"empty message":             {[]wiretest.Message{{}}, "truncated"},
		"row without a relation":    {[]wiretest.Message{begin, wiretest.Insert(9, "1")}, "without a Relation"},
		"row outside a transaction": {[]wiretest.Message{rel, wiretest.Insert(1, "1", "k", "{}", `\x`)}, "outside of a transaction"},
		"nested begin":              {[]wiretest.Message{begin, begin}, "inside another"},
		"commit without begin":      {[]wiretest.Message{wiretest.Commit(1, 2)}, "outside of a transaction"},
		"wrong column count":        {[]wiretest.Message{rel, begin, wiretest.Insert(1, "1")}, "4 columns"},
		"bytea that is not hex":     {[]wiretest.Message{rel, begin, wiretest.Insert(1, "1", "k", "{}", `\001`)}, "hex format"},
		"binary value":              {[]wiretest.Message{rel, begin, wiretest.Message{'I'}.U32(1).U8('N').U16(4).U8('b')}, "format"},
		"truncated value":           {[]wiretest.Message{rel, begin, wiretest.Message{'I'}.U32(1).U8('N').U16(4).U8('t').U32(100)}, "truncated"},
		"truncated relation":        {[]wiretest.Message{rel[:len(rel)-3]}, "truncated"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := testDecoder(c.messages...); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// A publication that outboxd did not create may include more than inserts.
func TestDecodeIgnoresOtherOperations(t *testing.T) {
	t.Parallel()
	d, err := testDecoder(wiretest.Message{'U'}.U32(7), wiretest.Message{'D', 1}, wiretest.Truncate(0, 3), wiretest.Message{'O', 1}, wiretest.Message{'M', 1})
	if err != nil {
		t.Fatal(err)
	}
	if b, _, ok := d.NextBatch(); ok {
		t.Errorf("got the batch %+v, want none", b)
	}
}

// OUTBOXD_ON_UPDATE applies to updates of outbox tables only.
func TestDecodeUpdates(t *testing.T) {
	t.Parallel()
	withStatus := append([]wiretest.Column{wiretest.Col("Published_At", 1114)}, wiretest.OutboxColumns...)
	for name, c := range map[string]struct {
		policy  source.OnUpdate
		columns []wiretest.Column
		warned  int
		stops   bool
	}{
		"default with status columns": {"", withStatus, 0, false},
		"default":                     {"", wiretest.OutboxColumns, 1, false},
		"ignore":                      {source.UpdateIgnore, wiretest.OutboxColumns, 0, false},
		"stop":                        {source.UpdateStop, withStatus, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			core, logs := observer.New(zap.WarnLevel)
			d, _ := testDecoder()
			d.log, d.onUpdate = zap.New(core), c.policy
			var err error
			for _, m := range []wiretest.Message{wiretest.Relation(1, "public", "outbox", c.columns...), wiretest.Relation(2, "public", "orders", wiretest.Col("id", 20)), wiretest.Begin(0x100),
				wiretest.Message{'U'}.U32(2), wiretest.Message{'U'}.U32(1), wiretest.Message{'U'}.U32(1), wiretest.Commit(0x100, 0x130)} {
				if err == nil {
					err = d.Decode(m, false)
				}
			}
			if fault.Is(err, fault.CodeEventRefused) != c.stops || err != nil && !c.stops || logs.Len() != c.warned {
				t.Errorf("%v, logged %v", err, logs.All())
			}
			if b, _, _ := d.NextBatch(); len(b.Rows) > 0 {
				t.Errorf("rows %v", b.Rows)
			}
		})
	}
}

// Truncating an outbox table is not an event, but ids may be reused. Other tables are ignored.
func TestDecodeWarnsOfTruncate(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	d, err := testDecoder(
		wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...), wiretest.Relation(2, "public", "orders", wiretest.Col("id", 20)),
		wiretest.Begin(0x100),
	)
	if err != nil {
		t.Fatal(err)
	}
	d.log = zap.New(core)
	if err := d.Decode(wiretest.Truncate(restartIdentity, 2), false); err != nil || logs.Len() != 0 {
		t.Fatalf("another table: %v, logged %+v", err, logs.All())
	}
	if err := d.Decode(wiretest.Truncate(restartIdentity, 2, 1), false); err != nil {
		t.Fatal(err)
	}
	if err := d.Decode(wiretest.Commit(0x100, 0x130), false); err != nil {
		t.Fatal(err)
	}
	if logs.Len() != 1 {
		t.Fatalf("logged %+v", logs.All())
	}
	if f := logs.All()[0].ContextMap(); f["table"] != "public.outbox" || f["restart_identity"] != true || f["transaction"] != "0/100" || f["fix"] == "" {
		t.Errorf("logged %v", f)
	}
	if end := d.EmptyTxEnd(); end != 0x130 {
		t.Errorf("the position is %s, want the end of the truncation", end)
	}
	if err := d.Decode(wiretest.Truncate(0, 1), false); err == nil {
		t.Error("outside of a transaction: no error")
	}
	if err := d.Decode(wiretest.Truncate(0, 1)[:7], false); err == nil {
		t.Error("truncated message: no error")
	}
}

// The hot path allocates a few times per batch, and never per row or transaction.
func TestDecodeAllocations(t *testing.T) {
	rel := wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...)
	begin, commit := wiretest.Begin(1<<40), wiretest.Commit(1<<40, 1<<40+1)
	row := wiretest.Insert(1, "12345", "customer-77", `{"order": 12345, "amount": 10.50}`, `\x00ff`)
	const rows = 500
	for _, each := range []int{rows, 10, 1} {
		d, err := testDecoder(rel)
		if err != nil {
			t.Fatal(err)
		}
		allocs := testing.AllocsPerRun(100, func() {
			for i := range rows {
				if i%each == 0 {
					_ = d.Decode(begin, false)
				}
				_ = d.Decode(row, false)
				if (i+1)%each == 0 {
					_ = d.Decode(commit, false)
				}
			}
			if b, _, ok := d.NextBatch(); !ok || len(b.Rows) != rows {
				t.Fatal("no batch")
			}
		})
		if allocs/rows > 0.05 {
			t.Errorf("%d rows per transaction: %.0f allocations for %d rows", each, allocs, rows)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	begin, commit := wiretest.Begin(1), wiretest.Commit(1, 2)
	row := wiretest.Insert(1, "12345", "customer-77", `{"order": 12345, "amount": 10.50, "note": "`+strings.Repeat("x", 250)+`"}`, `\x00ff`)
	d, _ := testDecoder(wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...))
	b.ReportAllocs()
	b.SetBytes(int64(len(row)))
	for i := 0; b.Loop(); i++ {
		if i%10 == 0 {
			_ = d.Decode(begin, false)
		}
		_ = d.Decode(row, false)
		if i%10 == 9 {
			_ = d.Decode(commit, false)
		}
		if d.Full() {
			d.NextBatch()
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, m := range []wiretest.Message{
		wiretest.Begin(1), wiretest.Commit(1, 2), wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...),
		wiretest.Insert(1, "1", nil, wiretest.Unchanged, `\x00`), {'Y', 0, 0, 0, 1, 'a', 0, 'b', 0}, wiretest.Truncate(0, 1),
	} {
		f.Add([]byte(m))
	}
	f.Fuzz(func(t *testing.T, m []byte) {
		d, _ := testDecoder(wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...), wiretest.Begin(1))
		_ = d.Decode(m, false) // must not panic
		d.NextBatch()
	})
}

func TestTransactionIDMatchesLSNFormat(t *testing.T) {
	t.Parallel()
	var d Decoder
	got := map[uint64]string{}
	for _, lsn := range []uint64{0, 1, 0xf, 0x10, 0xABCDEF, 1 << 32, 0x16B374D848, 1<<64 - 1} {
		got[lsn] = d.txID(lsn)
	}
	for i := range uint64(1000) { // enough to span several slabs
		got[i<<30] = d.txID(i << 30)
	}
	for lsn, text := range got {
		if want := pglogrepl.LSN(lsn).String(); text != want {
			t.Errorf("%#x is %q, want %q", lsn, text, want)
		}
	}
}
