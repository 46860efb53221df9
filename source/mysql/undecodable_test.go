package mysql

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

func TestEveryEventTypeIsClassified(t *testing.T) {
	t.Parallel()
	for kind := range 256 {
		l, d := &binlog{pos: 4}, testDecoder(inFile)
		err := feed(d, l.anonymous(), l.query("BEGIN"), l.event(byte(kind), nil))
		if documented := 1 <= kind && kind <= 42 || 160 <= kind && kind <= 172; documented == errors.Is(err, errNotKnown) {
			t.Errorf("type %d: %v", kind, err)
		}
		if err != nil && fault.As(d.unproved(err)) == nil {
			t.Errorf("type %d would be retried forever: %v", kind, err)
		}
	}
}

func TestUndecodableEventStops(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(l *binlog) wire{
		"event type":  func(l *binlog) wire { return l.event(99, nil) },
		"columns":     func(l *binlog) wire { return l.insert(77, 5, outboxRow(1, "k", smallJSON(1), "ab")) },
		"value":       func(l *binlog) wire { return l.insert(77, 4, outboxRow(1, "k", wire{0x77, 1}, "ab")) },
		"compression": func(l *binlog) wire { return l.payload(7) },
		"payload":     func(l *binlog) wire { return l.event(eventPayload, wire{0}.str("this is not zstd")) },
	} {
		l, d := &binlog{pos: 4}, testDecoder(inFile)
		d.catalog = &catalog{transactionEnd: func(logPlace) (uint64, error) { return 9000, nil }}
		f := fault.As(d.unproved(feed(d, l.anonymous(), l.query("BEGIN"), l.outbox(), event(l))))
		if f == nil || f.Exit != fault.ExitRefused || !strings.Contains(f.Fix, "&pos=9000") || d.at.pos != 4 {
			t.Errorf("%s: %#v at %d", name, f, d.at.pos)
		}
		if err := d.unproved(errors.New("connection lost")); fault.As(err) != nil {
			t.Errorf("not retried: %v", err)
		}
	}
}

func TestDamagedEventIsRetriedOnce(t *testing.T) {
	t.Parallel()
	for _, stops := range []bool{false, true} {
		l, d := &binlog{pos: 4, checksum: true}, testDecoder(inFile)
		d.checksummed = true
		e := l.anonymous()
		second := slices.Clone(e)
		e[headerBytes]++
		if stops {
			second = e
		}
		d.catalog = &catalog{transactionEnd: func(logPlace) (uint64, error) {
			_, err := parseEvent(second, true)
			return l.pos, err
		}}
		if err := d.unproved(feed(d, e)); err == nil || (fault.As(err) != nil) != stops {
			t.Errorf("got %v, want a stop: %t", err, stops)
		}
	}
}

func TestFragmentedRows(t *testing.T) {
	t.Parallel()
	l, d := &binlog{pos: 4}, testDecoder(mariadb)
	mustFeed(t, d, l.mariaGTID(0, 11, 0), l.outbox(), l.row(1), l.xid())
	mustFeed(t, d, l.mariaGTID(0, 12, 0), l.tableMap(5, "shop", "orders", true, outboxCols...), l.event(eventPartialRowData, nil), l.xid())
	err := feed(d, l.mariaGTID(0, 13, 0), l.outbox(), l.event(eventPartialRowData, nil), l.xid())
	if p := (*source.SkippableError)(nil); !errors.As(err, &p) || !strings.Contains(string(p.Behind), "-13") {
		t.Errorf("got %v", err)
	}
}

func TestCompressedRowsV2(t *testing.T) {
	t.Parallel()
	l, d := &binlog{pos: 4}, testDecoder(mariadb)
	body := slices.Concat(insertBody(77, 4), deflated(outboxRow(7, "k", smallJSON(1), "ab")))
	mustFeed(t, d, l.mariaGTID(0, 11, 0), l.outbox(), l.event(eventWriteRowsCompressedV2, body), l.xid())
	if b, _ := d.batch(); len(b.Rows) != 1 || string(b.Rows[0].Values[0].Data) != "7" {
		t.Errorf("rows %+v", b.Rows)
	}
}
