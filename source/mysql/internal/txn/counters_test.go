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
	const listed, emptied = "shop.outbox:0:0", "shop.outbox:1:0"
	for statements, want := range map[string]string{
		"TRUNCATE outbox":                                                             emptied,
		"/* x */ truncate TABLE `shop`.`outbox`":                                      emptied,
		"SET STATEMENT lock_wait_timeout=1 FOR TRUNCATE outbox":                       emptied,
		"ALTER TABLE outbox ENGINE=InnoDB, AUTO_INCREMENT 1":                          emptied,
		"ALTER TABLE outbox AUTO_INCREMENT = 0":                                       emptied,
		"ALTER TABLE outbox TRUNCATE PARTITION ALL":                                   listed,
		"ALTER TABLE outbox DROP PARTITION late":                                      listed,
		"ALTER TABLE outbox MODIFY id BIGINT AUTO_INCREMENT":                          listed,
		"RENAME TABLE outbox TO old, blank TO outbox":                                 listed,
		"DROP TABLE outbox;CREATE TABLE IF NOT EXISTS outbox (id INT AUTO_INCREMENT)": listed,

		"DROP TABLE outbox;CREATE TABLE outbox (id INT AUTO_INCREMENT) AUTO_INCREMENT=51;ALTER TABLE outbox DISABLE KEYS": "shop.outbox:51:0",
		"CREATE TABLE IF NOT EXISTS outbox (id INT) AUTO_INCREMENT=51":                                                    "",
		"OPTIMIZE TABLE outbox":                   listed,
		"TRUNCATE orders;TRUNCATE archive.outbox": "",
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
