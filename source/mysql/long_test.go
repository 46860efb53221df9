package mysql

import (
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
)

// packed is a compressed transaction with rows of others and one of ours.
func packed(d *Dump, compression int, others wire) wire {
	l := &Log{}
	return d.payload(compression, l.query("BEGIN"), l.event(EventWriteRows, others), l.OutboxMap(), l.OutboxInsert(1), l.XID())
}

// A row of another table, of whatever size, passes without being kept, also out of a compressed transaction. What was logged with it
// is read, and a damage in it is seen.
func TestStreamPassesOverLongRows(t *testing.T) { // alone: it measures
	const size, most = 3 * MaxPacketSize, 2 * MaxPacketSize // the buffer grows to a packet
	random := make(wire, size)                              // nothing makes it smaller
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	others := insertBody(5, 1, random)
	for name, c := range map[string]struct {
		events  func(d *Dump) []wire
		damaged bool
	}{
		"an insert": {func(d *Dump) []wire {
			return []wire{d.query("BEGIN"), d.event(EventWriteRows, others), d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, false},
		"its text": {func(d *Dump) []wire {
			return []wire{d.query("BEGIN"), d.event(EventRowsQuery, others), d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, false},
		"a delete from ours": {func(d *Dump) []wire {
			return []wire{d.query("BEGIN"), d.OutboxMap(), d.event(EventDeleteRows, insertBody(77, 1, random)), d.OutboxInsert(1), d.XID()}
		}, false},
		"compressed": {func(d *Dump) []wire { return []wire{packed(d, 0, others)} }, false},
		"compressed, of whole packets": {func(d *Dump) []wire {
			e := packed(d, 255, others[:2*MaxPacketSize])
			d.Offset -= uint64(len(e))
			return []wire{packed(d, 255, others[:2*MaxPacketSize+3*MaxPacketSize-len(e)-1])}
		}, false},
		"a damaged one, compressed": {func(d *Dump) []wire {
			e := packed(d, 255, others)
			e[size/2] ^= 1
			return []wire{e}
		}, true},
		"a damaged one": {func(d *Dump) []wire {
			e := d.event(EventWriteRows, others)
			e[size/2] ^= 1
			return []wire{d.query("BEGIN"), e, d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t)
				d.checksum, s.dec.Checksummed = true, true
				var all []byte
				for _, e := range append([]wire{d.GTID(serverA, 11)}, c.events(d)...) {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				go func() { _, _ = d.conn.Write(all) }()
				b, err := s.Next(t.Context())
				runtime.ReadMemStats(&after)
				if c.damaged != (err != nil) || err == nil && len(b.Rows) != 1 {
					t.Errorf("batch %+v, %v", b, err)
				}
				if took := after.TotalAlloc - before.TotalAlloc; took > most {
					t.Errorf("%d MiB of others' rows took %d MiB", size>>20, took>>20)
				}
				closed(t, s)
			})
		})
	}
}
