package txn

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

func TestEveryEventTypeIsClassified(t *testing.T) {
	t.Parallel()
	for kind := range 256 {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.Event(byte(kind), nil))
		if documented := 1 <= kind && kind <= 42 || 160 <= kind && kind <= 172; documented == errors.Is(err, binlog.ErrUnknown) {
			t.Errorf("type %d: %v", kind, err)
		}
		if err != nil && fault.As(d.Classify(err)) == nil {
			t.Errorf("type %d would be retried forever: %v", kind, err)
		}
	}
}

func TestUndecodableEventStops(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(l *binlogtest.Log) wire{
		"event type": func(l *binlogtest.Log) wire { return l.Event(99, nil) },
		"columns": func(l *binlogtest.Log) wire {
			return l.Insert(77, 5, binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab"))
		},
		"value": func(l *binlogtest.Log) wire {
			return l.Insert(77, 4, binlogtest.OutboxRow(1, "k", wire{0x77, 1}, "ab"))
		},
		"compression": func(l *binlogtest.Log) wire { return l.Payload(7) },
		"payload":     func(l *binlogtest.Log) wire { return l.Event(binlog.EventPayload, wire{0}.Text("this is not zstd")) },
	} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		d.Lookup.TransactionEnd = func(binlog.Coordinates) (uint64, error) { return 9000, nil }
		f := fault.As(d.Classify(feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), event(l))))
		if f == nil || f.Exit != fault.ExitRefused || !strings.Contains(f.Fix.String(), "&pos=9000") || d.cursor.at.Offset != 4 {
			t.Errorf("%s: %#v at %d", name, f, d.cursor.at.Offset)
		}
		if err := d.Classify(errors.New("connection lost")); fault.As(err) != nil {
			t.Errorf("not retried: %v", err)
		}
	}
}

func TestDamagedEventIsRetriedOnce(t *testing.T) {
	t.Parallel()
	for _, stops := range []bool{false, true} {
		l, d := &binlogtest.Log{Offset: 4, Checksum: true}, testDecoder(inFile)
		d.Checksummed = true
		e := l.AnonymousGTID()
		second := slices.Clone(e)
		e[binlog.HeaderSize]++
		if stops {
			second = e
		}
		d.Lookup.TransactionEnd = func(binlog.Coordinates) (uint64, error) {
			err := new(binlog.Event).Parse(second, true)
			return l.Offset, err
		}
		if err := d.Classify(feed(d, e)); err == nil || (fault.As(err) != nil) != stops {
			t.Errorf("got %v, want a stop: %t", err, stops)
		}
	}
}

func TestFragmentedRows(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(mariadb)
	mustFeed(t, d, l.MariaDBGTID(0, 11, 0), l.OutboxMap(), l.OutboxInsert(1), l.XID())
	mustFeed(t, d, l.MariaDBGTID(0, 12, 0), l.TableMap(5, "shop", "orders", true, binlogtest.OutboxColumns...), l.Event(binlog.EventPartialRowData, nil), l.XID())
	err := feed(d, l.MariaDBGTID(0, 13, 0), l.OutboxMap(), l.Event(binlog.EventPartialRowData, nil), l.XID())
	if p := (*database.SkippableError)(nil); !errors.As(err, &p) || !strings.Contains(string(p.Behind), "-13") {
		t.Errorf("got %v", err)
	}
}

func TestCompressedRowsV2(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(mariadb)
	body := slices.Concat(binlogtest.InsertBody(77, 4), binlogtest.Deflate(binlogtest.OutboxRow(7, "k", binlogtest.SmallJSON(1), "ab")))
	mustFeed(t, d, l.MariaDBGTID(0, 11, 0), l.OutboxMap(), l.Event(binlog.EventWriteRowsCompressedV2, body), l.XID())
	if b, _ := d.NextBatch(); len(b.Rows) != 1 || string(b.Rows[0].Values[0].Data) != "7" {
		t.Errorf("rows %+v", b.Rows)
	}
}
