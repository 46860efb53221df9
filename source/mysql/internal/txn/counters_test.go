package txn

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

func TestPositionHasTheCountersThatMayHaveGoneBack(t *testing.T) {
	t.Parallel()
	const listed = "shop.outbox"
	for statements, want := range map[string]string{
		"TRUNCATE outbox":                                                             listed,
		"/* x */ truncate TABLE `shop`.`outbox`":                                      listed,
		"SET STATEMENT lock_wait_timeout=1 FOR TRUNCATE outbox":                       listed,
		"ALTER TABLE outbox TRUNCATE PARTITION ALL":                                   listed,
		"ALTER TABLE outbox ENGINE=InnoDB, AUTO_INCREMENT 1":                          listed,
		"RENAME TABLE outbox TO old, blank TO outbox":                                 listed,
		"DROP TABLE outbox;CREATE TABLE IF NOT EXISTS outbox (id INT AUTO_INCREMENT)": listed,

		"DROP TABLE outbox;CREATE TABLE outbox (id INT AUTO_INCREMENT) AUTO_INCREMENT=51": "", // a dump
		"CREATE TABLE IF NOT EXISTS outbox (id INT)":                                      "",
		"ALTER TABLE outbox MODIFY id BIGINT AUTO_INCREMENT":                              "",
		"OPTIMIZE TABLE outbox":                                                           "",
		"TRUNCATE orders;TRUNCATE archive.outbox":                                         "",
	} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		for text := range strings.SplitSeq(statements, ";") {
			mustFeed(t, d, l.AnonymousGTID(), l.Query(text))
		}
		at, err := position.Parse(d.Position())
		expect.NoError(t, statements, err)
		expect.Equal(t, statements, at.Counters, want)
	}
}

func TestSkipEndsAtItsOwnStatementOrItsLimit(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	name := d.tables.outboxes[0].TableName
	limit := d.cursor.read
	limit.Offset = 1 << 20
	skips := func() bool { return d.counters.skips(name, d.cursor.read) }

	d.counters = counterTracker{tables: position.Counters{name: 1100}, skipUntil: limit}
	mustFeed(t, d, l.AnonymousGTID(), l.Query("ALTER TABLE outbox AUTO_INCREMENT = 500"))
	expect.Equal(t, "skips after another value", skips(), true)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("ALTER TABLE outbox AUTO_INCREMENT = 1100"))
	expect.Equal(t, "skips after its own value", skips(), false)

	d.counters = counterTracker{tables: position.Counters{name: 1100}, skipUntil: d.cursor.read}
	expect.Equal(t, "skips at the limit", skips(), false)
	expect.Equal(t, "the next row is checked", d.counters.encoded, "shop.outbox")
}
