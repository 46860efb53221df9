package txn

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// samples returns an event of every type that is decoded.
func samples(l *binlogtest.Log) []wire {
	inner := &binlogtest.Log{}
	return []wire{
		l.FormatDescription(l.Checksum), l.Rotate("binlog.000002", 4), l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID(),
		l.TaggedGTID(binlogtest.ServerB, "tag", 1<<33), l.Query("BEGIN"), l.Event(binlog.EventUpdateRows, binlogtest.InsertBody(77, 4)), l.Query("ROLLBACK"),
		l.AnonymousGTID(), l.Payload(0, inner.Query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(2), inner.XID()),
		l.AnonymousGTID(), l.Payload(255, inner.Query("BEGIN"), inner.OutboxMap(), inner.OutboxInsert(3), inner.XID()),
		l.MariaDBGTID(1, 2, 0), l.OutboxMap(), l.Event(binlog.EventWriteRowsCompressed, compressedRows(binlogtest.OutboxRow(2, "k", binlogtest.SmallJSON(1), "ab"))), l.XID(),
		l.MariaDBGTID(1, 3, 1), l.Event(binlog.EventQueryCompressed, compressedQuery("CREATE TABLE x SELECT 1")),
		l.GTID(binlogtest.ServerA, 12), l.Query("XA START X'78'"), l.Event(binlog.EventXAPrepare, wire{0, 1}), l.Event(binlog.EventIncident, nil),
		l.Event(binlog.EventWriteRowsV1, append(wire{}.Uint(6, 77).Uint(2, 1).LengthEncoded(4).Byte(0xff), binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "")...)),
		l.Event(binlog.EventExecuteLoadQuery, binlogtest.QueryBody("shop", "LOAD DATA INTO TABLE x and more")),
	}
}

// primedDecoder returns a decoder that knows the outbox table, inside or after a transaction.
func primedDecoder(at position.Position, inside bool) *Decoder {
	d, l := testDecoder(at), &binlogtest.Log{Offset: 4, ServerID: 1}
	d.Lookup.Charset = func(string) (binlog.CharsetTable, error) { return binlog.CharsetTable{}, nil }
	begin := l.AnonymousGTID
	if at.ByGTID {
		begin = func() wire { return l.GTID(binlogtest.ServerA, 100) }
	}
	if at.MariaDB {
		begin = func() wire { return l.MariaDBGTID(0, 100, 0) }
	}
	events := []wire{begin(), l.Query("BEGIN"), l.OutboxMap()}
	if !inside {
		events = append(events, l.XID())
	}
	if err := feed(d, events...); err != nil {
		panic(err)
	}
	return d
}

var positionKinds = []position.Position{inFile, byGTID, mariadb}

// A truncated event is an error or has no effect. It never causes a panic or a partial row.
func TestTruncatedEventsYieldNoPartialRows(t *testing.T) {
	t.Parallel()
	for _, at := range positionKinds {
		for i, whole := range samples(&binlogtest.Log{Offset: 4, ServerID: 1}) {
			for n := binlog.HeaderSize; n < len(whole); n++ {
				e := bytes.Clone(whole[:n])
				binary.LittleEndian.PutUint32(e[9:], uint32(n)) // make the header agree
				for _, inside := range []bool{true, false} {
					d := primedDecoder(at, inside)
					d.Checksummed = false
					if err := d.Decode(e); err != nil {
						continue
					}
					for _, r := range d.batch.rows {
						if len(r.Values) != len(binlogtest.OutboxColumns) || r.Values[0].State != source.Present || len(r.Values[3].Data) != 4 {
							t.Errorf("event %d truncated to %d bytes produced %+v", i, n, r.Values)
						}
					}
				}
			}
		}
	}
}

func FuzzEvent(f *testing.F) {
	for _, e := range samples(&binlogtest.Log{Offset: 4, ServerID: 1}) {
		f.Add(uint8(0), []byte(e[binlog.HeaderSize:]), e[4])
	}
	f.Fuzz(func(_ *testing.T, which uint8, body []byte, kind byte) {
		d := primedDecoder(positionKinds[int(which)%len(positionKinds)], which&4 != 0)
		l := &binlogtest.Log{Offset: 1000, ServerID: 1}
		_ = d.Decode(l.Event(kind, body)) // must not panic
		d.NextBatch()
	})
}

// FuzzTableMap decodes an arbitrary table map and a row of that table.
func FuzzTableMap(f *testing.F) {
	f.Add([]byte(binlogtest.TableMapBody(77, "shop", "outbox", true, binlogtest.OutboxColumns...)), []byte(binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab")))
	f.Add([]byte(binlogtest.TableMapBody(77, "shop", "outbox", true, enumCol)), []byte{0xfe, 1})
	f.Add([]byte(binlogtest.TableMapBody(77, "shop", "outbox", false, binlogtest.OutboxColumns...)), []byte(binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab")))
	var every []col
	for _, kind := range []byte{binlog.TypeFloat, binlog.TypeDouble, binlog.TypeYear, binlog.TypeDate, binlog.TypeTiny, binlog.TypeShort, binlog.TypeInt24} {
		every = append(every, col{Name: "c", Type: kind, Meta: map[byte]wire{binlog.TypeFloat: {4}, binlog.TypeDouble: {8}}[kind]})
	}
	every = append(every, col{Name: "c", Type: binlog.TypeNewDecimal, Meta: wire{30, 10}}, col{Name: "c", Type: binlog.TypeBit, Meta: wire{1, 2}}, col{Name: "c", Type: binlog.TypeTime2, Meta: wire{6}},
		col{Name: "c", Type: binlog.TypeDatetime2, Meta: wire{3}}, col{Name: "c", Type: binlog.TypeTimestamp2, Meta: wire{1}}, col{Name: "c", Type: binlog.TypeBlobCompressed, Meta: wire{2}, Collation: binlogtest.Latin1Collation})
	f.Add([]byte(binlogtest.TableMapBody(77, "shop", "outbox", true, every...)), bytes.Repeat([]byte{0}, 200))
	f.Fuzz(func(_ *testing.T, description, row []byte) {
		for _, at := range positionKinds {
			d := primedDecoder(at, true)
			l := &binlogtest.Log{Offset: 1000, ServerID: 1}
			if err := d.Decode(l.Event(binlog.EventTableMap, description)); err == nil { // must not panic
				if t := d.tables.byID[77]; t != nil {
					_ = d.Decode(l.Insert(77, len(t.Columns), row))
				}
			}
			d.NextBatch()
		}
	})
}
