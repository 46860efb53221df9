package mysql

import (
	"bytes"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
)

// samples is a log with an event of every kind that is read.
func samples(l *Log) []wire {
	inner := &Log{}
	return []wire{
		l.FormatDescription(l.checksum), l.rotate("binlog.000002", 4), l.GTID(serverA, 11), l.query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID(),
		l.taggedGTID(serverB, "tag", 1<<33), l.query("BEGIN"), l.event(EventUpdateRows, insertBody(77, 4)), l.query("ROLLBACK"),
		l.AnonymousGTID(), l.payload(0, inner.query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(2), inner.XID()),
		l.AnonymousGTID(), l.payload(255, inner.query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(3), inner.XID()),
		l.MariaDBGTID(1, 2, 0), l.OutboxMap(), l.event(EventWriteRowsCompressed, compressedRows(outboxRow(2, "k", smallJSON(1), "ab"))), l.XID(),
		l.MariaDBGTID(1, 3, 1), l.event(EventQueryCompressed, compressedQuery("CREATE TABLE x SELECT 1")),
		l.GTID(serverA, 12), l.query("XA START X'78'"), l.event(EventXAPrepare, wire{0, 1}), l.event(EventIncident, nil),
		l.event(EventWriteRowsV1, append(wire{}.Uint(6, 77).Uint(2, 1).LengthEncoded(4).Byte(0xff), outboxRow(1, "k", smallJSON(1), "")...)),
		l.event(EventExecuteLoadQuery, queryBody("shop", "LOAD DATA INTO TABLE x and more")),
	}
}

// prepared is a decoder in front of an event: inside a transaction with the outbox described, or outside.
func preparedDecoder(at Position, inside bool) *Decoder {
	d, l := testDecoder(at), &Log{Offset: 4, ServerID: 1}
	d.table = func(string) (CharsetTable, error) { return CharsetTable{}, nil }
	begin := l.AnonymousGTID
	if at.ByGTID {
		begin = func() wire { return l.GTID(serverA, 100) }
	}
	if at.MariaDB {
		begin = func() wire { return l.MariaDBGTID(0, 100, 0) }
	}
	events := []wire{begin(), l.query("BEGIN"), l.OutboxMap()}
	if !inside {
		events = append(events, l.XID())
	}
	if err := feed(d, events...); err != nil {
		panic(err)
	}
	return d
}

var places = []Position{inFile, byGTID, mariadb}

// Whatever is cut short is an error or means nothing: it never panics, and never gives a row that is not whole.
func TestDecodeCutShort(t *testing.T) {
	t.Parallel()
	for _, at := range places {
		for i, whole := range samples(&Log{Offset: 4, ServerID: 1}) {
			for n := HeaderSize; n < len(whole); n++ {
				e := bytes.Clone(whole[:n])
				le.PutUint32(e[9:], uint32(n)) // as if it were all
				for _, inside := range []bool{true, false} {
					d := preparedDecoder(at, inside)
					d.Checksummed = false
					if err := d.Decode(e); err != nil {
						continue
					}
					for _, r := range d.rows {
						if len(r.Values) != len(OutboxColumns) || r.Values[0].State != source.Present || len(r.Values[3].Data) != 4 {
							t.Errorf("event %d cut to %d bytes gives %+v", i, n, r.Values)
						}
					}
				}
			}
		}
	}
}

func FuzzEvent(f *testing.F) {
	for _, e := range samples(&Log{Offset: 4, ServerID: 1}) {
		f.Add(uint8(0), []byte(e[HeaderSize:]), e[4])
	}
	f.Fuzz(func(_ *testing.T, which uint8, body []byte, kind byte) {
		d := preparedDecoder(places[int(which)%len(places)], which&4 != 0)
		l := &Log{Offset: 1000, ServerID: 1}
		_ = d.Decode(l.event(kind, body)) // must not panic
		d.NextBatch()
	})
}

// FuzzTableMap describes a table and reads a row of it, whatever it is.
func FuzzTableMap(f *testing.F) {
	f.Add([]byte(tableMapBody(77, "shop", "outbox", true, OutboxColumns...)), []byte(outboxRow(1, "k", smallJSON(1), "ab")))
	f.Add([]byte(tableMapBody(77, "shop", "outbox", true, enumCol)), []byte{0xfe, 1})
	f.Add([]byte(tableMapBody(77, "shop", "outbox", false, OutboxColumns...)), []byte(outboxRow(1, "k", smallJSON(1), "ab")))
	var every []col
	for _, kind := range []byte{TypeFloat, TypeDouble, TypeYear, TypeDate, TypeTiny, TypeShort, TypeInt24} {
		every = append(every, col{name: "c", Type: kind, meta: map[byte]wire{TypeFloat: {4}, TypeDouble: {8}}[kind]})
	}
	every = append(every, col{name: "c", Type: TypeNewDecimal, meta: wire{30, 10}}, col{name: "c", Type: TypeBit, meta: wire{1, 2}}, col{name: "c", Type: TypeTime2, meta: wire{6}},
		col{name: "c", Type: TypeDatetime2, meta: wire{3}}, col{name: "c", Type: TypeTimestamp2, meta: wire{1}}, col{name: "c", Type: TypeBlobCompressed, meta: wire{2}, collation: latin1Collation})
	f.Add([]byte(tableMapBody(77, "shop", "outbox", true, every...)), bytes.Repeat([]byte{0}, 200))
	f.Fuzz(func(_ *testing.T, description, row []byte) {
		for _, at := range places {
			d := preparedDecoder(at, true)
			l := &Log{Offset: 1000, ServerID: 1}
			if err := d.Decode(l.event(EventTableMap, description)); err == nil { // must not panic
				if t := d.tables[77]; t != nil {
					_ = d.Decode(l.insert(77, len(t.columns), row))
				}
			}
			d.NextBatch()
		}
	})
}

func FuzzJSON(f *testing.F) {
	f.Add([]byte(smallJSON(1)))
	f.Add([]byte{jsonLargeArray, 1, 0, 0, 0, 13, 0, 0, 0, jsonString, 13, 0, 0, 0})
	f.Add([]byte{jsonOpaque, TypeNewDecimal, 4, 2, 1, 0x81, 0x0a})
	f.Add([]byte{jsonOpaque, TypeTime, 8, 0, 0, 0, 0, 0, 0, 0, 0x80})
	// Each of two entries leads to the array they stand in.
	f.Add([]byte{jsonSmallArray, 2, 0, 10, 0, jsonSmallArray, 4, 0, jsonSmallArray, 4, 0})
	f.Fuzz(func(t *testing.T, doc []byte) {
		out, err := appendJSON(nil, doc)
		if err == nil && len(out) > 20*len(doc)+1000 {
			t.Errorf("%d bytes became %d", len(doc), len(out))
		}
	})
}

func FuzzPosition(f *testing.F) {
	for _, p := range places {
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

// The budget of the hot path: no allocation per row, a few per batch and per transaction with rows of ours.
func TestDecodeAllocations(t *testing.T) {
	l, d := &Log{Offset: 4}, testDecoder(byGTID)
	payload := wire{jsonSmallObject}.Uint(2, 2).Uint(2, 25+9+9).Uint(2, 18).Uint(2, 1).Uint(2, 19).Uint(2, 6).Byte(jsonDouble).Uint(2, 25).Byte(jsonString).Uint(2, 33).Text("aamount").Uint(8, 0x4025000000000000).Byte(9).Text("two words")
	row := l.insert(77, 4, outboxRow(12345, "customer-77", payload, "ab"), outboxRow(12346, "customer-78", payload, "ab"))
	outbox, query, commit := l.OutboxMap(), l.query("BEGIN"), l.XID()
	const rows, runs = 500, 20
	var begins [3 * (runs + 1) * rows / 2]wire
	for i := range begins {
		begins[i] = l.GTID(serverA, uint64(11+i))
	}
	next := 0
	for transactions, most := range map[int]float64{1: 0.1, 50: 0.1, rows / 2: 0.12} {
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
		}); allocs/rows > most {
			t.Errorf("%.0f allocations for %d rows in %d transactions", allocs, rows, transactions)
		}
	}
}

// What the servers compress is unpacked with the means that are there from the
// event or transaction before: without them it is 13 and 27 allocations. The race
// detector has pools drop some of what they are given.
func TestUnpackAllocations(t *testing.T) {
	l, inner := &Log{Offset: 4}, &Log{}
	packed := []wire{l.MariaDBGTID(0, 11, 0), l.OutboxMap(), l.event(EventWriteRowsCompressed, compressedRows(outboxRow(2, "k", smallJSON(1), "ab"))), l.XID()}
	transaction := []wire{l.GTID(serverA, 11), l.payload(0, inner.query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(1), inner.OutboxInsert(2), inner.OutboxMap(), inner.OutboxInsert(3), inner.XID())}
	for name, c := range map[string]struct {
		at   Position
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
			if len(d.rows) >= 100 {
				d.NextBatch()
			}
		}); allocs > c.most {
			t.Errorf("%s: %.1f allocations for a transaction", name, allocs)
		}
	}
}

// Transactions of other tables cost no allocation, however many events they have; a tag costs its text.
func TestSkipAllocations(t *testing.T) {
	l := &Log{Offset: 4}
	foreign := []wire{l.tableMap(5, "shop", "orders", true, OutboxColumns...), l.insert(5, 4, outboxRow(1, "k", smallJSON(1), "ab")),
		l.event(EventUpdateRows, insertBody(5, 4)), l.event(EventDeleteRows, insertBody(5, 4)), l.XID()}
	for _, c := range []struct {
		name  string
		at    Position
		most  float64
		begin func(n uint64) []wire
	}{
		{"GTIDs", byGTID, 0, func(n uint64) []wire { return []wire{l.GTID(serverA, n), l.query("BEGIN")} }},
		{"tagged GTIDs", byGTID, 1 /* the tag */, func(n uint64) []wire { return []wire{l.taggedGTID(serverA, "mytag", n), l.query("BEGIN")} }},
		{"file and position", inFile, 0, func(uint64) []wire { return []wire{l.AnonymousGTID(), l.query("BEGIN")} }},
		{"MariaDB", mariadb, 0, func(n uint64) []wire { return []wire{l.MariaDBGTID(0, n, 0)} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := testDecoder(c.at)
			const transactions = 100
			var log [2 * transactions][]wire
			for i := range log {
				log[i] = append(c.begin(uint64(11+i)), foreign...)
			}
			mustFeed(t, d, log[0]...) // the first one of its server and tag is a new entry
			next := 1
			if allocs := testing.AllocsPerRun(transactions, func() {
				_ = feed(d, log[next]...)
				next++
			}); allocs > c.most {
				t.Errorf("%.2f allocations for a transaction of %d events", allocs, len(log[0]))
			}
			if text := d.gtids(); c.at.ByGTID && !c.at.MariaDB && !strings.HasSuffix(text, "112") {
				t.Errorf("GTIDs %s", text) // 11 to 112
			}
		})
	}
}

func BenchmarkDecode(b *testing.B) {
	l, d := &Log{Offset: 4}, testDecoder(byGTID)
	text := strings.Repeat("x", 250)
	payload := wire{jsonSmallObject}.Uint(2, 1).Uint(2, uint64(14+len(text))).Uint(2, 11).Uint(2, 1).Byte(jsonString).Uint(2, 12).Text("a").Byte(len(text)&0x7f | 0x80).Byte(len(text) >> 7).Text(text)
	begin, query, outbox, commit := l.GTID(serverA, 11), l.query("BEGIN"), l.OutboxMap(), l.XID()
	row := l.insert(77, 4, outboxRow(12345, "customer-77", payload, "ab"))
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
	l, d := &Log{Offset: 4}, testDecoder(byGTID)
	if err := feed(d, l.GTID(serverA, 11), l.query("BEGIN")); err != nil {
		b.Fatal(err)
	}
	orders, row := l.tableMap(5, "shop", "orders", true, OutboxColumns...), l.insert(5, 4, outboxRow(1, "k", smallJSON(1), "ab"))
	b.ReportAllocs()
	for b.Loop() {
		_ = feed(d, orders, row)
	}
}
