package txn

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

// An insert into an outbox table that was logged as a statement stops the stream. Other statements do not.
func TestStatementFormatInsertStops(t *testing.T) {
	t.Parallel()
	load := func(l *binlogtest.Log, text string) wire {
		body := binlogtest.QueryBody("shop", text)
		return l.Event(binlog.EventExecuteLoadQuery, append(append(body[:13:13], make(wire, 13)...), body[13:]...))
	}
	for name, c := range map[string]struct {
		event   func(l *binlogtest.Log) wire
		wantErr bool
	}{
		"insert":         {func(l *binlogtest.Log) wire { return l.Query("INSERT INTO outbox VALUES (1)") }, true},
		"insert, folded": {func(l *binlogtest.Log) wire { return l.Query("insert into SHOP.OutBox values (1)") }, true},
		"load data":      {func(l *binlogtest.Log) wire { return load(l, "LOAD DATA INFILE 'x' INTO TABLE `outbox`") }, true},
		"compressed": {func(l *binlogtest.Log) wire {
			return l.Event(binlog.EventQueryCompressed, compressedQuery("INSERT INTO outbox VALUES (1)"))
		}, true},
		"of another schema":  {func(l *binlogtest.Log) wire { return l.Query("INSERT INTO archive.outbox VALUES (1)") }, false},
		"of another table":   {func(l *binlogtest.Log) wire { return l.Query("INSERT INTO outbox_archive SELECT * FROM outbox") }, false},
		"load another table": {func(l *binlogtest.Log) wire { return load(l, "LOAD DATA INFILE 'outbox' INTO TABLE orders") }, false},
		"update":             {func(l *binlogtest.Log) wire { return l.Query("UPDATE outbox SET status = 'INSERT INTO outbox'") }, false},
		"delete":             {func(l *binlogtest.Log) wire { return l.Query("DELETE FROM outbox") }, false},
		"truncate":           {func(l *binlogtest.Log) wire { return l.Query("TRUNCATE outbox") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
			mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), c.event(l), l.Query("ROLLBACK")) // nothing is lost
			mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"))
			err := feed(d, c.event(l), l.Query("COMMIT"))
			if f := fault.As(err); c.wantErr && (f == nil || f.Code != fault.CodeStatementLogged || f.Exit != fault.ExitRefused) || !c.wantErr && err != nil {
				t.Errorf("got %v", err)
			}
		})
	}
}

// Changes logged as statements cause a warning, at most once a minute, because rows written through triggers, functions
// or views are lost.
func TestWarnsOfStatementFormat(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	setLogger(d, zap.New(core))
	mustFeed(t, d, l.AnonymousGTID(), l.Query("CREATE TABLE x (i INT)"), l.AnonymousGTID(), l.Query("BEGIN"), l.Query("SAVEPOINT a"), l.Query("COMMIT"))
	if logs.Len() > 0 {
		t.Errorf("logged %+v", logs.All())
	}
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.Query("CREATE TEMPORARY TABLE x (i INT)"), l.Query("DROP TEMPORARY TABLE x"), l.Query("# Dummy"), l.Query("COMMIT"))
	if logs.Len() > 0 {
		t.Errorf("logged %+v", logs.All())
	}
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.Query("SELECT `shop`.`place`(1)"), l.Query("COMMIT"))
	if all := logs.TakeAll(); len(all) != 1 || all[0].ContextMap()["statement"] != "SELECT" {
		t.Errorf("logged %+v", all)
	}
	d.warnings.statementsSince = time.Time{}
	for range 10 {
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.Query("UPDATE orders SET x = 1"), l.Query("COMMIT"))
	}
	if logs.Len() != 1 {
		t.Fatalf("logged %+v", logs.All())
	}
	f := logs.All()[0].ContextMap()
	if f["statement"] != "UPDATE" || f["database"] != "shop" || f["table"] != "`shop`.`orders`" || !strings.Contains(f["fix"].(string), "binlog_format") {
		t.Errorf("logged %v", f)
	}
}

// A statement is in its session's character set, but table names are in UTF-8.
func TestDecodeStatementsOfAnyCharset(t *testing.T) {
	t.Parallel()
	status := wire{}.Byte(0).Uint(4, 0).Byte(1).Uint(8, 0).Byte(6).Byte(3).Text("std").Byte(3).Uint(4, 1).Byte(4)
	for _, c := range []struct {
		name      string
		collation uint64
		text      string
		wantErr   bool
	}{
		{"latin1", binlogtest.Latin1Collation, "INSERT INTO bestell\xfcng VALUES (1)", true},
		{"UTF-8", binlogtest.UTF8Collation, "INSERT INTO bestellüng VALUES (1)", true},
		{"another table", binlogtest.Latin1Collation, "INSERT INTO bestell\xf6ng VALUES (1)", false},
		{"unknown collation", 240, "INSERT INTO bestell\xf6ng VALUES (1)", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
			d.tables.outboxes[0].Name = "bestellüng"
			logged := slices.Concat(status, wire{}.Uint(2, c.collation).Uint(2, 0).Uint(2, 0))
			body := append(wire{}.Uint(4, 7).Uint(4, 0).Byte(4).Uint(2, 0).Uint(2, uint64(len(logged))), logged...).Text("shop").Byte(0).Text(c.text)
			err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.Event(binlog.EventQuery, body), l.Query("COMMIT"))
			if f := fault.As(err); c.wantErr && (f == nil || f.Code != fault.CodeStatementLogged) || !c.wantErr && err != nil {
				t.Errorf("got %v", err)
			}
		})
	}
}

// Loading a dump reuses IDs as TRUNCATE does.
func TestRecreatedOutboxWarnsOnce(t *testing.T) {
	t.Parallel()
	const create = "CREATE TABLE outbox (id INT)"
	for statements, want := range map[string]int{
		"DROP TABLE IF EXISTS `outbox` /* generated by server */;" + create: 1,
		"DROP TABLE orders, shop.outbox":                                    1,
		"DROP DATABASE shop;CREATE DATABASE shop;" + create:                 1,
		"CREATE OR REPLACE TABLE outbox (id INT)":                           1,
		"CREATE OR REPLACE DATABASE shop":                                   1,
		"RENAME TABLE outbox TO old;" + create:                              1,
		"RENAME TABLE outbox TO old;RENAME TABLE old TO outbox":             0,
		"RENAME TABLE outbox TO old, ghost TO outbox;DROP TABLE old":        0,
		"CREATE TABLE IF NOT EXISTS outbox (id INT)":                        0,
		"DROP TABLE archive.outbox;DROP DATABASE archive":                   0,
	} {
		core, logs := observer.New(zap.WarnLevel)
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		setLogger(d, zap.New(core))
		for text := range strings.SplitSeq(statements, ";") {
			mustFeed(t, d, l.AnonymousGTID(), l.Query(text))
		}
		if lines := logs.FilterMessageSnippet("event IDs may be reused").All(); len(lines) != want {
			t.Errorf("%s: logged %+v", statements, lines)
		}
	}
}

// A table swap puts the table's rows in doubt until a checkpoint has passed it.
func TestSwapMakesPositionUrgent(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"RENAME TABLE outbox TO old, ghost TO outbox":              true,
		"ALTER TABLE outbox EXCHANGE PARTITION p WITH TABLE other": true,
		"RENAME TABLE orders TO old, ghost TO orders":              false,
	} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		mustFeed(t, d, l.AnonymousGTID(), l.Query(text))
		if got := d.Progress().Urgent; got != want {
			t.Errorf("%s: urgent is %t", text, got)
		}
	}
}

// Heartbeats that are logged as statements do not suppress the warning about another table.
func TestStatementWarningIgnoresHeartbeats(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	setLogger(d, zap.New(core))
	for _, text := range []string{
		"INSERT INTO mysql.rds_heartbeat2(id, value) values (1,2) ON DUPLICATE KEY UPDATE value = 2",
		"UPDATE percona.heartbeat SET ts = 1", "UPDATE percona.heartbeat SET ts = 2", "UPDATE orders SET x = 1",
	} {
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.Query(text), l.Query("COMMIT"))
	}
	var tables []string
	for _, line := range logs.All() {
		tables = append(tables, line.ContextMap()["table"].(string))
	}
	equal(t, "tables", tables, "`percona`.`heartbeat`", "`shop`.`orders`")
}
