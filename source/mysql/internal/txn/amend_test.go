package txn

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

func image(id uint64, payload int16, raw string) wire {
	return binlogtest.OutboxRow(id, "k", binlogtest.SmallJSON(payload), raw)
}

// updateHeader precedes the images of an update that logs every column.
func updateHeader() wire {
	return wire{}.Uint(6, 77).Uint(2, 1).Uint(2, 2).LengthEncoded(4).Byte(15).Byte(15)
}

func updateOf(l *binlogtest.Log, images ...wire) wire {
	return l.Event(binlog.EventUpdateRows, append(updateHeader(), slices.Concat(images...)...))
}

func payloadsOf(batches []source.Batch) string {
	var payloads []string
	for _, b := range batches {
		for _, row := range b.Rows {
			payloads = append(payloads, string(row.Values[2].Data))
		}
	}
	return strings.Join(payloads, " ")
}

func TestUpdatesOfOwnRowsAreAppliedAndNotReported(t *testing.T) {
	t.Parallel()
	var altered alteredIDs
	cfg := testConfig(inFile)
	cfg.Updates = &altered
	l := &binlogtest.Log{Offset: 4}
	batches, _ := feedWithRewinds(t, newTestDecoder(cfg, position.StartExactly(inFile)),
		l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, image(1, 10, "a")), l.XID(),
		l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, image(2, 20, "a"), image(3, 30, "a")),
		updateOf(l, image(1, 10, "a"), image(1, 11, "a"), image(2, 20, "a"), image(2, 21, "a")),
		l.Query("SAVEPOINT `s`"), updateOf(l, image(2, 21, "a"), image(2, 22, "a"), image(3, 30, "a"), image(3, 31, "a")), l.Query("ROLLBACK TO `s`"),
		l.Event(binlog.EventUpdateRowsCompressedV2, append(updateHeader(), binlogtest.Deflate(slices.Concat(image(3, 30, "a"), image(3, 32, "a")))...)),
		l.XID())
	expect.Equal(t, "payloads", payloadsOf(batches), strings.Join([]string{jsonText(10), jsonText(21), jsonText(32)}, " "))
	expect.Equal(t, "altered rows", strings.Join(altered, " "), "1")
}

func jsonText(n int16) string {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	_ = feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, image(1, n, "a")), l.XID())
	b, _ := d.NextBatch()
	return payloadsOf([]source.Batch{b})
}

// OUTBOXD_ON_UPDATE=stop is not about the updates that write an event.
func TestUpdatesInATransactionThatExceedsTheBuffer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		early, rolledBack, lenient bool
		after                      wire
		stops                      bool
	}{
		"a published column":        {after: image(1, 11, "a"), stops: true},
		"before the buffer is full": {after: image(1, 11, "a"), early: true, stops: true},
		"another column":            {after: image(1, 10, "b")},
		"rolled back":               {after: image(1, 11, "a"), rolledBack: true},
		"for a command":             {after: image(1, 11, "a"), lenient: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := testConfig(inFile)
			cfg.BufferLimit, cfg.OnUpdate, cfg.Amending.Lenient = 300, source.UpdateStop, c.lenient
			d := newTestDecoder(cfg, position.StartExactly(inFile))
			l := &binlogtest.Log{Offset: 4}
			events := []wire{l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, image(1, 10, "a"))}
			if c.early {
				events = append(events, updateOf(l, image(1, 10, "a"), c.after))
			}
			events = append(events, l.Insert(77, 4, image(2, 10, "a"), image(3, 10, "a")), l.Query("SAVEPOINT `s`"))
			if !c.early {
				events = append(events, updateOf(l, image(1, 10, "a"), c.after))
			}
			if c.rolledBack {
				events = append(events, l.Query("ROLLBACK TO `s`"))
			}
			events = append(events, l.XID())

			if c.stops {
				expect.Fault(t, feed(d, events...), fault.CodePublicationLost)
				_, released := d.NextBatch()
				expect.Equal(t, "rows are released", released, false)
				return
			}
			batches, reads := feedWithRewinds(t, d, events...)
			expect.Equal(t, "reads", reads, 2)
			expect.Equal(t, "rows as inserted", strings.Count(payloadsOf(batches), jsonText(10)), 3)
		})
	}
}

// A large event is otherwise discarded as it arrives.
func TestBodyOfAnUpdateIsNeededAfterAnInsert(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, newTestDecoder(testConfig(inFile), position.StartExactly(inFile))
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap())
	insert, update := l.OutboxInsert(1), updateOf(l)
	expect.Equal(t, "needed before the insert", d.NeedsBody(update), false)
	mustFeed(t, d, insert)
	expect.Equal(t, "needed after the insert", d.NeedsBody(update), true)
}

// MariaDB omits the generated column k from both images.
func TestStopsAtAnUpdateThatMayChangeAGeneratedColumn(t *testing.T) {
	t.Parallel()
	withoutKey := func(payload int16, raw string) wire {
		document := binlogtest.SmallJSON(payload)
		return wire{0xf8}.Uint(8, 1).Uint(4, uint64(len(document))).Text(string(document)).Byte(len(raw)).Text(raw)
	}
	for name, c := range map[string]struct {
		expressions map[string]string
		after       wire
		stops       bool
	}{
		"its source":                      {map[string]string{"k": "json_value(`payload`,'$.raw')"}, withoutKey(11, "a"), true},
		"another column":                  {map[string]string{"k": "json_value(`payload`,'raw')"}, withoutKey(10, "b"), false},
		"an unpublished source":           {map[string]string{"k": "hex(RAW)"}, withoutKey(10, "b"), true},
		"a payload that is no source":     {map[string]string{"k": "hex(`raw`)"}, withoutKey(11, "a"), false},
		"the source of its source":        {map[string]string{"k": "hex(`raw`)", "raw": "left(`payload`,1)"}, withoutKey(11, "a"), true},
		"the payload of a dropped table":  {nil, withoutKey(11, "a"), true},
		"another column of a dropped one": {nil, withoutKey(10, "b"), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
			d.tables.server.MariaDB = true
			d.Lookup.Generated = func(sqltext.TableName) (map[string]string, error) { return c.expressions, nil }
			mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, image(1, 10, "a")))
			header := wire{}.Uint(6, 77).Uint(2, 1).Uint(2, 2).LengthEncoded(4).Byte(0b1101).Byte(0b1101)
			err := feed(d, l.Event(binlog.EventUpdateRows, slices.Concat(header, withoutKey(10, "a"), c.after)), l.XID())
			if c.stops {
				expect.Fault(t, err, fault.CodePublicationLost)
			} else {
				expect.NoError(t, "decode", err)
			}
			_, released := d.NextBatch()
			expect.Equal(t, "the row is released", released, !c.stops)
		})
	}
}
