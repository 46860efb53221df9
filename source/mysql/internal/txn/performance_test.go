package txn

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// The hot path allocates nothing per row, and little per batch and per transaction with outbox rows.
func TestDecodeAllocations(t *testing.T) {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(byGTID)
	payload := wire{binlogtest.JSONSmallObject}.Uint(2, 2).Uint(2, 25+9+9).Uint(2, 18).Uint(2, 1).Uint(2, 19).Uint(2, 6).Byte(binlogtest.JSONDouble).Uint(2, 25).Byte(binlogtest.JSONString).Uint(2, 33).Text("aamount").Uint(8, 0x4025000000000000).Byte(9).Text("two words")
	row := l.Insert(77, 4, binlogtest.OutboxRow(12345, "customer-77", payload, "ab"), binlogtest.OutboxRow(12346, "customer-78", payload, "ab"))
	outbox, query, commit := l.OutboxMap(), l.Query("BEGIN"), l.XID()
	const rows, runs = 500, 20
	var begins [3 * (runs + 1) * rows / 2]wire
	for i := range begins {
		begins[i] = l.GTID(binlogtest.ServerA, uint64(11+i))
	}
	next := 0
	for transactions, limit := range map[int]float64{1: 0.1, 50: 0.1, rows / 2: 0.12} {
		if allocs := testing.AllocsPerRun(runs, func() {
			for range transactions {
				_ = feed(d, begins[next], query)
				next++
				for range rows / 2 / transactions {
					_ = feed(d, outbox, row)
				}
				_ = d.Decode(commit)
			}
			if b, ok := d.NextBatch(); !ok || len(b.Rows) != rows {
				t.Fatal("no batch")
			}
		}); allocs/rows > limit {
			t.Errorf("%.0f allocations for %d rows in %d transactions", allocs, rows, transactions)
		}
	}
}

// Decompression reuses its state; without that these cases need 13 and 27 allocations. The limits leave slack because
// the race detector makes pools drop items.
func TestDecompressionAllocations(t *testing.T) {
	l, inner := &binlogtest.Log{Offset: 4}, &binlogtest.Log{}
	packed := []wire{l.MariaDBGTID(0, 11, 0), l.OutboxMap(), l.Event(binlog.EventWriteRowsCompressed, compressedRows(binlogtest.OutboxRow(2, "k", binlogtest.SmallJSON(1), "ab"))), l.XID()}
	transaction := []wire{l.GTID(binlogtest.ServerA, 11), l.Payload(0, inner.Query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(1), inner.OutboxInsert(2), inner.OutboxMap(), inner.OutboxInsert(3), inner.XID())}
	for name, c := range map[string]struct {
		at   position.Position
		log  []wire
		most float64
	}{
		"log_bin_compress":               {mariadb, packed, 10},
		"binlog_transaction_compression": {byGTID, transaction, 20},
	} {
		d := testDecoder(c.at)
		mustFeed(t, d, c.log...)
		d.NextBatch()
		if allocs := testing.AllocsPerRun(100, func() {
			_ = feed(d, c.log...)
			if len(d.batch.rows) >= 100 {
				d.NextBatch()
			}
		}); allocs > c.most {
			t.Errorf("%s: %.1f allocations for a transaction", name, allocs)
		}
	}
}

// Purging and marking cost nothing per row: their row events are not decoded, which these truncated ones show.
func TestMaintenanceAllocations(t *testing.T) {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	d.onUpdate = source.UpdateIgnore
	rows := binlogtest.InsertBody(77, 4, wire{0xff})
	log := []wire{l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Event(binlog.EventUpdateRows, rows), l.OutboxMap(), l.Event(binlog.EventDeleteRows, rows), l.XID()}
	mustFeed(t, d, log...)
	if allocs := testing.AllocsPerRun(100, func() { mustFeed(t, d, log...) }); allocs > 0 || !d.Idle() {
		t.Errorf("%.1f allocations for a transaction; idle: %t", allocs, d.Idle())
	}
}

// Transactions of other tables allocate nothing, however many events they have, except for the text of a GTID tag.
func TestSkipAllocations(t *testing.T) {
	l := &binlogtest.Log{Offset: 4}
	foreign := []wire{l.TableMap(5, "shop", "orders", true, binlogtest.OutboxColumns...), l.Insert(5, 4, binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab")),
		l.Event(binlog.EventUpdateRows, binlogtest.InsertBody(5, 4)), l.Event(binlog.EventDeleteRows, binlogtest.InsertBody(5, 4)), l.XID()}
	for _, c := range []struct {
		name  string
		at    position.Position
		most  float64
		begin func(n uint64) []wire
	}{
		{"GTIDs", byGTID, 0, func(n uint64) []wire { return []wire{l.GTID(binlogtest.ServerA, n), l.Query("BEGIN")} }},
		{"tagged GTIDs", byGTID, 1 /* the tag */, func(n uint64) []wire { return []wire{l.TaggedGTID(binlogtest.ServerA, "mytag", n), l.Query("BEGIN")} }},
		{"file and position", inFile, 0, func(uint64) []wire { return []wire{l.AnonymousGTID(), l.Query("BEGIN")} }},
		{"MariaDB", mariadb, 0, func(n uint64) []wire { return []wire{l.MariaDBGTID(0, n, 0)} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := testDecoder(c.at)
			const transactions = 100
			var log [2 * transactions][]wire
			for i := range log {
				log[i] = append(c.begin(uint64(11+i)), foreign...)
			}
			mustFeed(t, d, log[0]...) // the first of a server and tag adds an entry to the set
			next := 1
			if allocs := testing.AllocsPerRun(transactions, func() {
				_ = feed(d, log[next]...)
				next++
			}); allocs > c.most {
				t.Errorf("%.2f allocations for a transaction of %d events", allocs, len(log[0]))
			}
			if text := d.cursor.gtids(); c.at.ByGTID && !c.at.MariaDB && !strings.HasSuffix(text, "112") {
				t.Errorf("GTIDs %s", text) // 11 to 112
			}
		})
	}
}

func BenchmarkDecode(b *testing.B) {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(byGTID)
	text := strings.Repeat("x", 250)
	payload := wire{binlogtest.JSONSmallObject}.Uint(2, 1).Uint(2, uint64(14+len(text))).Uint(2, 11).Uint(2, 1).Byte(binlogtest.JSONString).Uint(2, 12).Text("a").Byte(len(text)&0x7f | 0x80).Byte(len(text) >> 7).Text(text)
	begin, query, outbox, commit := l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.OutboxMap(), l.XID()
	row := l.Insert(77, 4, binlogtest.OutboxRow(12345, "customer-77", payload, "ab"))
	b.ReportAllocs()
	b.SetBytes(int64(len(row)))
	for i := 0; b.Loop(); i++ {
		if i%10 == 0 {
			_ = feed(d, begin, query)
		}
		_ = feed(d, outbox, row)
		if i%10 == 9 {
			_ = d.Decode(commit)
		}
		if d.BatchDue() {
			d.NextBatch()
		}
	}
}

// BenchmarkSkip reads rows of another table.
func BenchmarkSkip(b *testing.B) {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(byGTID)
	if err := feed(d, l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN")); err != nil {
		b.Fatal(err)
	}
	orders, row := l.TableMap(5, "shop", "orders", true, binlogtest.OutboxColumns...), l.Insert(5, 4, binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab"))
	b.ReportAllocs()
	for b.Loop() {
		_ = feed(d, orders, row)
	}
}
