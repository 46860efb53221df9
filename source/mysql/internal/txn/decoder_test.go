package txn

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

var (
	inFile  = position.Position{ServerUUID: binlogtest.ServerA.String(), File: "binlog.000001", Offset: 4}
	byGTID  = position.Position{ByGTID: true, GTIDs: binlogtest.ServerA.String() + ":1-10", File: "binlog.000001", Offset: 4}
	mariadb = position.Position{MariaDB: true, ByGTID: true, GTIDs: "0-1-10", File: "binlog.000001", Offset: 4}
)

type (
	wire = binlogtest.Bytes
	col  = binlogtest.Column
)

func testConfig(at position.Position) Config {
	collations := map[uint64]string{binlogtest.UTF8Collation: "utf8mb4", binlogtest.BinaryCollation: "binary", binlogtest.Latin1Collation: "latin1"}
	return Config{
		Tables: []sqltext.TableName{{Schema: "shop", Name: "outbox"}}, Server: client.Server{MariaDB: at.MariaDB, Collations: collations},
		BufferLimit: 1 << 30, Logger: zap.NewNop(),
		Amending: &database.Amending{Columns: func(*source.Table) database.EventColumns {
			return database.EventColumns{ID: "id", Payload: "payload", Published: []string{"id", "k", "payload"}} // and not raw
		}},
	}
}

func newTestDecoder(cfg Config, from position.Start) *Decoder {
	d, err := NewDecoder(cfg, from)
	if err != nil {
		panic(err)
	}
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return outboxDefinitions(), nil }
	d.Lookup.History = func(h TableHistory) (TableHistory, error) { return h, nil }
	return d
}

func setLogger(d *Decoder, log *zap.Logger) {
	d.log = log
	d.ddl.log = log
}

func decoderFrom(from position.Start) *Decoder { return newTestDecoder(testConfig(from.At), from) }

func testDecoder(at position.Position) *Decoder { return decoderFrom(position.StartExactly(at)) }

// outboxDefinitions returns the information_schema rows for binlogtest.OutboxColumns.
func outboxDefinitions() []binlog.ColumnDefinition {
	return []binlog.ColumnDefinition{
		{Name: "id", DataType: "bigint", ColumnType: "bigint unsigned", Charset: "binary"},
		{Name: "k", DataType: "varchar", ColumnType: "varchar(255)", Charset: "utf8mb4", Octets: 1020},
		{Name: "payload", DataType: "json", ColumnType: "json", Charset: "binary"},
		{Name: "raw", DataType: "binary", ColumnType: "binary(4)", Charset: "binary", Octets: 4},
	}
}

func feed(d *Decoder, events ...wire) error {
	for _, e := range events {
		if err := d.Decode(e); err != nil {
			return err
		}
	}
	return nil
}

func mustFeed(t *testing.T, d *Decoder, events ...wire) {
	t.Helper()
	if err := feed(d, events...); err != nil {
		t.Fatal(err)
	}
}

// take returns all committed rows as "id@transaction", and the position after them.
func take(t *testing.T, d *Decoder) (rows []string, at position.Position) {
	t.Helper()
	for {
		b, ok := d.NextBatch()
		if !ok {
			return rows, at
		}
		for _, r := range b.Rows {
			rows = append(rows, string(r.Values[0].Data)+"@"+r.Tx.ID)
		}
		if b.Position != "" {
			var err error
			if at, err = position.Parse(b.Position); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func equal(t *testing.T, what string, got any, want ...string) {
	t.Helper()
	list, ok := got.([]string)
	if !ok {
		list = []string{got.(string)}
	}
	if strings.Join(list, " ") != strings.Join(want, " ") {
		t.Errorf("%s: %q, want %q", what, list, want)
	}
}

func TestDecodeTransaction(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4, Checksum: true, Timestamp: 1_796_042_000}
	d := testDecoder(byGTID)
	mustFeed(t, d, l.FormatDescription(true), l.Event(binlog.EventPreviousGTIDs, nil),
		l.GTID(binlogtest.ServerB, 7), l.Query("BEGIN"),
		l.TableMap(5, "shop", "orders", true, col{Name: "x", Type: 99}), l.OutboxMap(), // an unknown type in another table
		l.Insert(5, 1, wire{0xff}), l.Insert(77, 4,
			binlogtest.OutboxRow(1<<64-1, "kéy", binlogtest.SmallJSON(-5), "ab"),
			wire{0xfe}.Uint(8, 2)))
	if b, ok := d.NextBatch(); ok {
		t.Fatalf("rows %+v before the commit", b)
	}
	if d.Position() != byGTID.Encode() {
		t.Errorf("position %s inside a transaction", d.Position())
	}
	mustFeed(t, d, l.XID())
	b, ok := d.NextBatch()
	if !ok || len(b.Rows) != 2 {
		t.Fatalf("batch %+v", b)
	}
	at, err := position.Parse(b.Position)
	if err != nil || at.GTIDs != binlogtest.ServerA.String()+":1-10,"+binlogtest.ServerB.String()+":7" || at.Offset != l.Offset {
		t.Errorf("position %q, %v", b.Position, err)
	}
	first, second := b.Rows[0], b.Rows[1]
	if !first.Tx.CommitAt.Equal(time.UnixMicro(binlogtest.CommitMicros)) || first.Tx.ID != binlogtest.ServerB.String()+":7" || first.Index != 0 || second.Index != 1 || first.Tx != second.Tx {
		t.Errorf("rows %+v, %+v", first, second)
	}
	for i, want := range []string{"18446744073709551615", "kéy", `{"a": -5}`, "ab\x00\x00"} {
		if v := first.Values[i]; string(v.Data) != want || v.State != source.Present {
			t.Errorf("column %d is %q (%d), want %q", i, v.Data, v.State, want)
		}
	}
	for i := 1; i < 4; i++ {
		if second.Values[i].State != source.Null {
			t.Errorf("column %d of the second row: %+v", i, second.Values[i])
		}
	}
	if _, ok := d.NextBatch(); ok || !d.Idle() {
		t.Error("rows remain after the batch")
	}
}

func TestDecodeCountsGTIDs(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	d := testDecoder(byGTID)
	mustFeed(t, d,
		l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.XID(), // of other tables
		l.TaggedGTID(binlogtest.ServerA, "Trade_1", 1), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID(),
		l.GTID(binlogtest.ServerA, 13), l.Query("CREATE TABLE x (i INT)"), // DDL is a transaction by itself
		l.GTID(binlogtest.ServerB, 1<<40), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(2), l.Query("COMMIT"),
		l.GTID(binlogtest.ServerB, 2), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(3), l.Query("ROLLBACK"),
		l.GTID(binlogtest.ServerB, 3), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(4)) // still open
	rows, at := take(t, d)
	equal(t, "rows", rows, "1@"+binlogtest.ServerA.String()+":trade_1:1", "2@"+binlogtest.ServerB.String()+":1099511627776")
	equal(t, "GTIDs", at.GTIDs, binlogtest.ServerA.String()+":1-11:13:trade_1:1,"+binlogtest.ServerB.String()+":2:1099511627776")
}

func TestDecodeSavepoints(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	d := testDecoder(inFile)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.Query("SAVEPOINT `a`"), l.OutboxInsert(2), l.Query("SAVEPOINT `b c`"), l.OutboxInsert(3),
		l.Query("ROLLBACK TO `b c`"), l.OutboxInsert(4), l.Query("rollback work to savepoint A"), l.OutboxInsert(5), l.Query("ROLLBACK TO `a`"), l.OutboxInsert(6), l.XID())
	b, _ := d.NextBatch()
	var ids []string
	for i, r := range b.Rows {
		ids = append(ids, string(r.Values[0].Data))
		if r.Index != uint32(i) {
			t.Errorf("row %d has index %d", i, r.Index)
		}
	}
	equal(t, "rows", ids, "1", "6")
	if err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxInsert(7), l.Query("ROLLBACK TO `nowhere`")); err == nil {
		t.Error("a rollback to an unknown savepoint was accepted although rows were pending")
	}
}

func TestDecodeMariaDB(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4, ServerID: 1, Timestamp: 1_796_042_000}
	d := testDecoder(mariadb)
	mustFeed(t, d, l.MariaDBGTID(0, 11, binlogtest.MariaDBStandalone), l.Query("CREATE TABLE x (i INT)"),
		l.MariaDBGTID(5, 1, 2|4), l.OutboxMap())
	l.OmitOffsets = true // as inside a transaction
	mustFeed(t, d, l.OutboxInsert(1), l.Event(binlog.EventWriteRowsCompressed, compressedRows(binlogtest.OutboxRow(2, "k", binlogtest.SmallJSON(1), "ab"))))
	l.OmitOffsets = false
	mustFeed(t, d, l.XID(), l.MariaDBGTID(0, 12, 0), l.Query("UPDATE mytable SET x = 1"), l.Query("COMMIT"),
		l.MariaDBGTID(0, 13, binlogtest.MariaDBStandalone), l.Event(binlog.EventQueryCompressed, compressedQuery("DROP TABLE x")))
	rows, at := take(t, d)
	equal(t, "rows", rows, "1@5-1-1", "2@5-1-1")
	equal(t, "GTIDs", at.GTIDs, "0-1-13,5-1-1")
	if at.Offset != l.Offset || !at.LastCommit.Equal(time.Unix(1_796_042_000, 0)) {
		t.Errorf("position %+v, the binlog ends at %d", at, l.Offset)
	}
}

func compressedRows(rows wire) wire {
	return append(wire{}.Uint(6, 77).Uint(2, 1).LengthEncoded(4).Byte(0xff), binlogtest.Deflate(rows)...)
}

func compressedQuery(text string) wire {
	body := binlogtest.QueryBody("shop", "")
	return append(body, binlogtest.Deflate([]byte(text))...)
}

func TestDecodeCompressedTransaction(t *testing.T) {
	t.Parallel()
	for name, compression := range map[string]int{"zstd": 0, "none": 255} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, inner := &binlogtest.Log{Offset: 4, Checksum: true}, &binlogtest.Log{}
			d := testDecoder(byGTID)
			d.Checksummed = true
			packed := l.Payload // the inner events never have checksums
			mustFeed(t, d, l.GTID(binlogtest.ServerA, 11), packed(compression, inner.Query("BEGIN"), inner.TableMap(5, "shop", "orders", true, col{Name: "x", Type: 99}),
				inner.Insert(5, 1, wire{0xff}), inner.OutboxMap(), inner.OutboxInsert(1), inner.OutboxInsert(2), inner.XID()),
				l.GTID(binlogtest.ServerA, 12), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(3), l.XID())
			rows, at := take(t, d)
			id := "@" + binlogtest.ServerA.String()
			equal(t, "rows", rows, "1"+id+":11", "2"+id+":11", "3"+id+":12")
			equal(t, "GTIDs", at.GTIDs, binlogtest.ServerA.String()+":1-12")
			if at.Offset != l.Offset {
				t.Errorf("position %d, the binlog ends at %d", at.Offset, l.Offset)
			}
		})
	}
	l := &binlogtest.Log{Offset: 4}
	for name, e := range map[string]wire{
		"a payload in a payload": l.Payload(255, (&binlogtest.Log{}).Payload(255)),
		"a truncated event":      l.Payload(255, (&binlogtest.Log{}).Query("BEGIN")[:25]),
		"a truncated header":     l.Payload(255, (&binlogtest.Log{}).Query("BEGIN")[:7]),
		"a zero size":            l.Payload(255, make(wire, 40)),
		"an unknown compression": l.Payload(7),
		"no zstd":                append(l.Payload(0, l.XID())[:len(l.Payload(0, l.XID()))-9], "123456789"...),
	} {
		if err := feed(testDecoder(inFile), l.AnonymousGTID(), e); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

func TestDecodeChecksums(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4, Checksum: true}
	wrong := func(e wire) wire { e[len(e)-1] ^= 1; return e }
	d := testDecoder(inFile)
	d.Checksummed = true
	mustFeed(t, d, l.ArtificialRotate("binlog.000001", 4), l.FormatDescription(true), l.AnonymousGTID(), l.Query("BEGIN"), l.XID())
	if err := feed(d, wrong(l.AnonymousGTID())); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("a wrong checksum: %v", err)
	}
	// Checksums are disabled in mid-stream, as announced by the next file.
	mustFeed(t, d, l.Rotate("binlog.000002", 4))
	l.Offset = 4
	mustFeed(t, d, l.FormatDescription(false))
	l.Checksum = false
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.XID(), l.Rotate("binlog.000003", 4))
	if d.cursor.at.File != "binlog.000003" || d.cursor.at.Offset != 4 {
		t.Errorf("position %+v", d.cursor.at)
	}
	mustFeed(t, d, l.ArtificialRotate("binlog.000003", 4), l.FormatDescription(true))
	if !d.Checksummed {
		t.Error("re-enabled checksums were not detected")
	}
}

func TestDecodeRotation(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]position.Position{"file": inFile, "gtid": byGTID, "mariadb": mariadb} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at.Offset = 5000
			l := &binlogtest.Log{Offset: 5000, ServerID: 1}
			d := testDecoder(at)
			begin := func(n uint64) wire {
				switch {
				case at.MariaDB:
					return l.MariaDBGTID(0, n, 0)
				case at.ByGTID:
					return l.GTID(binlogtest.ServerA, n)
				}
				return l.AnonymousGTID()
			}
			start := uint64(5000)
			if at.ByGTID && !at.MariaDB {
				start = 4 // the server finds the offset itself
			}
			mustFeed(t, d, l.ArtificialRotate("binlog.000001", start), l.RawEvent(binlog.EventFormatDescription, 0, 126, l.FormatDescription(false)[binlog.HeaderSize:]))
			l.Offset = 5000
			if d.cursor.at.Offset != 5000 || d.cursor.moved {
				t.Errorf("the start of a dump moved the position to %+v", d.cursor.at)
			}
			mustFeed(t, d, begin(11), l.Query("BEGIN"), l.XID())
			if d.cursor.at.Offset != l.Offset || d.cursor.at.File != "binlog.000001" {
				t.Errorf("position %+v, the binlog ends at %d", d.cursor.at, l.Offset)
			}
			mustFeed(t, d, l.Rotate("binlog.000002", 4), l.ArtificialRotate("binlog.000002", 4))
			if d.cursor.at.File != "binlog.000002" || d.cursor.at.Offset != 4 || !d.cursor.moved {
				t.Errorf("position %+v after a rotation", d.cursor.at)
			}
			if !d.Progress().Urgent {
				t.Error("the position after a rotation is not urgent")
			}
			d.TakePosition()
			// After a restart of the server, the old file does not end in a rotate event.
			mustFeed(t, d, l.ArtificialRotate("binlog.000003", 4))
			if d.cursor.at.File != "binlog.000003" || !d.Progress().Urgent {
				t.Errorf("position %+v after a restart", d.cursor.at)
			}
			l.Offset = 4
			mustFeed(t, d, l.FormatDescription(false), begin(12), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID())
			if d.cursor.at.File != "binlog.000003" || d.cursor.at.Offset != l.Offset {
				t.Errorf("position %+v, the binlog ends at %d", d.cursor.at, l.Offset)
			}
		})
	}
}

// A server that crashes while writing a transaction leaves its beginning in the binlog and continues in a new file.
// That is equivalent to a rollback, and MariaDB reuses the GTID.
func TestDecodeTornTransaction(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]position.Position{"file": inFile, "gtid": byGTID, "mariadb": mariadb} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(at)
			begin := func() []wire {
				switch {
				case at.MariaDB:
					return []wire{l.MariaDBGTID(0, 11, 0), l.OutboxMap()}
				case at.ByGTID:
					return []wire{l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.OutboxMap()}
				}
				return []wire{l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap()}
			}
			mustFeed(t, d, append(begin(), l.OutboxInsert(1), l.ArtificialRotate("binlog.000002", 4))...)
			l.Offset = 4
			mustFeed(t, d, l.FormatDescription(false))
			if rows, _ := take(t, d); len(rows) > 0 || d.Position() != at.Encode() {
				t.Errorf("rows %v, position %s", rows, d.Position())
			}
			mustFeed(t, d, append(begin(), l.OutboxInsert(2), l.XID())...)
			rows, after := take(t, d)
			if len(rows) != 1 || rows[0][0] != '2' || after.File != "binlog.000002" || after.Offset != l.Offset {
				t.Errorf("rows %v, position %+v", rows, after)
			}
		})
	}
}

// A lower offset in another server's file of the same name is not a 32-bit wraparound.
func TestOffsetRestartsOnAnotherServer(t *testing.T) {
	t.Parallel()
	at := byGTID
	at.Offset = 1 << 20
	d, l := testDecoder(at), &binlogtest.Log{Offset: 4}
	mustFeed(t, d, l.ArtificialRotate("binlog.000001", 4), l.GTID(binlogtest.ServerB, 1), l.Query("BEGIN"), l.XID())
	if d.cursor.at.Offset != l.Offset {
		t.Errorf("position %d, the binlog ends at %d", d.cursor.at.Offset, l.Offset)
	}
}

func TestOffsetCrosses4GiB(t *testing.T) {
	t.Parallel()
	for _, omitOffsets := range []bool{false, true} {
		l := &binlogtest.Log{Offset: 1<<32 - 300, ServerID: 1}
		at := mariadb
		at.Offset = l.Offset
		d := testDecoder(at)
		mustFeed(t, d, l.MariaDBGTID(0, 11, 0), l.OutboxMap())
		l.OmitOffsets = omitOffsets
		for range 10 {
			mustFeed(t, d, l.OutboxInsert(1))
		}
		l.OmitOffsets = false
		mustFeed(t, d, l.XID())
		if d.cursor.at.Offset != l.Offset || l.Offset < 1<<32 {
			t.Errorf("position %d, the binlog ends at %d", d.cursor.at.Offset, l.Offset)
		}
	}
}

// A dump starts with an offset below 4 GiB, and more than 4 GiB may lie between two events that carry offsets.
func TestOffsetCrossesMultiplesOf4GiB(t *testing.T) {
	t.Parallel()
	at, l := mariadb, &binlogtest.Log{Offset: 1<<32 + 5000, ServerID: 1}
	at.Offset = l.Offset
	d := testDecoder(at)
	mustFeed(t, d, l.ArtificialRotate("binlog.000001", 4), l.MariaDBGTID(0, 11, 0), l.OutboxMap(), l.OutboxInsert(1))
	for range 5 {
		_ = d.cursor.advance(&binlog.Event{Type: binlog.EventWriteRows, Size: 1 << 31})
	}
	l.Offset += 5 << 31
	mustFeed(t, d, l.XID())
	if d.cursor.at.Offset != l.Offset {
		t.Errorf("position %d, the binlog ends at %d", d.cursor.at.Offset, l.Offset)
	}
}

// In file mode the first event must begin at the position. Without checksums nothing else would detect a wrong offset.
func TestRejectsOffsetInsideEvent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pos     uint64
		events  func(l *binlogtest.Log) []wire
		aligned bool
	}{
		"at the position": {5000, func(l *binlogtest.Log) []wire { return []wire{l.AnonymousGTID()} }, true},
		"inside an event": {4980, func(l *binlogtest.Log) []wire { return []wire{l.AnonymousGTID()} }, false},
		"at a file's end": {5000, func(l *binlogtest.Log) []wire {
			return []wire{l.ArtificialRotate("binlog.000002", 4), l.AnonymousGTID()}
		}, true},
		"at a file's start": {4, func(l *binlogtest.Log) []wire { return []wire{l.FormatDescription(false), l.AnonymousGTID()} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at, l := inFile, &binlogtest.Log{Offset: 5000}
			at.Offset = c.pos
			d := testDecoder(at)
			err := feed(d, append([]wire{l.ArtificialRotate("binlog.000001", at.Offset), l.RawEvent(binlog.EventFormatDescription, 0, 0, l.FormatDescription(false)[binlog.HeaderSize:])}, c.events(&binlogtest.Log{Offset: 5000})...)...)
			if (err == nil) != c.aligned {
				t.Errorf("got %v", err)
			}
			if f := fault.As(d.Classify(binlog.ErrTruncated)); f == nil || (f.Code == fault.CodeDiverged) == c.aligned {
				t.Errorf("a later error was classified as %v", f)
			}
		})
	}
}

func TestRejectsOffsetInsideTransaction(t *testing.T) {
	t.Parallel()
	for name, events := range map[string]func(l *binlogtest.Log) []wire{
		"a table's rows": func(l *binlogtest.Log) []wire {
			return []wire{l.TableMap(77, "shop", "outbox", false, binlogtest.OutboxColumns...)}
		},
		"the commit":  func(l *binlogtest.Log) []wire { return []wire{l.XID()} },
		"a statement": func(l *binlogtest.Log) []wire { return []wire{l.Query("DROP TABLE orders")} },
		"a compressed transaction": func(l *binlogtest.Log) []wire {
			return []wire{l.Payload(0, (&binlogtest.Log{}).Query("BEGIN"), (&binlogtest.Log{}).XID())}
		},
		"an XA statement": func(l *binlogtest.Log) []wire { return []wire{l.Query("XA COMMIT X'78',X'',1")} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at, l := inFile, &binlogtest.Log{Offset: 5000}
			at.Offset = l.Offset
			d := testDecoder(at)
			d.Lookup.FindPrepared = func(string, binlog.Coordinates) (*PreparedXA, error) { return nil, ErrPrepareNotFound }
			d.Lookup.History = func(h TableHistory) (TableHistory, error) { return h, ErrPrepareNotFound }
			err := d.Classify(feed(d, append([]wire{l.ArtificialRotate(at.File, at.Offset)}, events(l)...)...))
			if f := fault.As(err); f == nil || f.Code != fault.CodeDiverged || f.Exit != fault.ExitPosition {
				t.Errorf("got %v", err)
			}
		})
	}
}

// A table ID refers to its latest table map, and rows keep the columns they were decoded with.
func TestDecodeTableIDs(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	other := append([]col{}, binlogtest.OutboxColumns...)
	other[1].Name = "other"
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.TableMap(77, "shop", "orders", true, binlogtest.OutboxColumns...), l.OutboxInsert(2),
		l.TableMap(77, "shop", "outbox", true, other...), l.OutboxInsert(3), l.XID())
	b, _ := d.NextBatch()
	if len(b.Rows) != 2 || b.Rows[0].Table.Columns[1].Name != "k" || b.Rows[1].Table.Columns[1].Name != "other" {
		t.Errorf("rows %+v", b.Rows)
	}
	mustFeed(t, d, l.FormatDescription(false), l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxInsert(4), l.XID()) // after a server restart
	if rows, _ := take(t, d); len(rows) > 0 {
		t.Errorf("rows %v were decoded with a table ID from before the restart", rows)
	}
}

func TestDecodeUnknownEvents(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	if err := feed(testDecoder(inFile), l.Event(99, wire{1, 2})); err == nil || !strings.Contains(err.Error(), "99") {
		t.Errorf("an unknown event: %v", err)
	}
	if err := feed(testDecoder(inFile), l.RawEvent(99, binlog.FlagIgnorable, 100, wire{1, 2})); err != nil {
		t.Errorf("an ignorable one: %v", err)
	}
	d := testDecoder(inFile)
	for _, kind := range []byte{
		binlog.EventDeleteRows, binlog.EventDeleteRowsV1, binlog.EventHeartbeat, binlog.EventHeartbeatV2, binlog.EventPreviousGTIDs, binlog.EventMariaGTIDList, binlog.EventBinlogCheckpoint,
		binlog.EventAnnotateRows, binlog.EventRowsQuery, binlog.EventIntvar, binlog.EventRand, binlog.EventUserVar, binlog.EventStop, binlog.EventTransactionContext, binlog.EventViewChange, binlog.EventBeginLoadQuery,
	} {
		if err := feed(d, l.Event(kind, nil)); err != nil {
			t.Errorf("event %d: %v", kind, err)
		}
	}
	if f := fault.As(feed(d, l.Event(binlog.EventIncident, wire{}.Uint(2, 1)))); f == nil || f.Code != fault.CodePositionLost {
		t.Errorf("an incident: %v", f)
	}
}

func TestStopsWhenGTIDsAreTurnedOff(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	if f := fault.As(feed(testDecoder(byGTID), l.AnonymousGTID())); f == nil || f.Code != fault.CodeServerSetting || f.Fix.String() == "" {
		t.Errorf("gtid_mode was turned off: %v", f)
	}
}

func TestCountsUnrelatedXATransactions(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	d := testDecoder(byGTID)
	mustFeed(t, d, l.GTID(binlogtest.ServerA, 11), l.Query("XA START "+binlogtest.XAName('x')), l.TableMap(5, "shop", "orders", true), l.Query("XA END "+binlogtest.XAName('x')), l.XAPrepare('x', 0),
		l.GTID(binlogtest.ServerA, 12), l.Query("XA COMMIT "+binlogtest.XAName('x')), l.GTID(binlogtest.ServerA, 13), l.Query("XA ROLLBACK "+binlogtest.XAName('y')),
		l.GTID(binlogtest.ServerA, 14), l.Query("XA START "+binlogtest.XAName('x')), l.OutboxMap(), l.OutboxInsert(1), l.Query("XA END "+binlogtest.XAName('x')), l.XAPrepare('x', 1))
	rows, at := take(t, d)
	equal(t, "rows", rows, "1@"+binlogtest.ServerA.String()+":14")
	equal(t, "GTIDs", at.GTIDs, binlogtest.ServerA.String()+":1-14")
}

func TestDecodeUpdates(t *testing.T) {
	t.Parallel()
	marked := append([]col{{Name: "status", Type: binlog.TypeTiny}}, binlogtest.OutboxColumns...)
	for name, c := range map[string]struct {
		policy  source.OnUpdate
		columns []col
		end     string
		code    string
	}{
		"table with a status column": {"", marked, "COMMIT", ""},
		"plain table":                {"", binlogtest.OutboxColumns, "COMMIT", ""},
		"stop":                       {source.UpdateStop, marked, "COMMIT", fault.CodeEventRefused},
		"stop, rolled back":          {source.UpdateStop, marked, "ROLLBACK", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
			d.onUpdate = c.policy
			err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(9, "shop", "outbox", true, c.columns...), l.Event(binlog.EventUpdateRows, binlogtest.InsertBody(9, len(c.columns))),
				l.Event(binlog.EventPartialUpdateRows, binlogtest.InsertBody(9, len(c.columns))), l.Query(c.end))
			if f := fault.As(err); (f == nil) != (c.code == "") || f != nil && f.Code != c.code || f == nil && err != nil {
				t.Errorf("updates %s: %v", name, err)
			} else if f != nil {
				equal(t, "fix", f.Fix.String(), "Updates are never published. If this one is intended, set OUTBOXD_ON_UPDATE to ignore or warn. "+
					"To continue without this transaction and any outbox rows in it, run `"+d.afterTransaction().SetCommand()+"`.")
			}
			if rows, _ := take(t, d); len(rows) > 0 {
				t.Errorf("rows %v", rows)
			}
		})
	}
}

func TestRejectsMalformedEvents(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4}
	begin, outbox := []wire{l.AnonymousGTID(), l.Query("BEGIN")}, l.OutboxMap()
	for name, c := range map[string]struct {
		events []wire
		want   string
	}{
		"a row outside":            {[]wire{outbox, l.OutboxInsert(1)}, "outside of a transaction"},
		"a begin inside":           {append(begin, l.AnonymousGTID()), "inside another"},
		"a commit outside":         {[]wire{l.XID()}, "outside of a transaction"},
		"a rollback outside":       {[]wire{l.Query("ROLLBACK")}, "outside of a transaction"},
		"wrong number of columns":  {append(begin, outbox, l.Insert(77, 3, wire{0})), "4 columns"},
		"wrong size":               {[]wire{append(l.XID(), 1)}, "its header says"},
		"a truncated row":          {append(begin, outbox, l.Insert(77, 4, binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab")[:14])), "truncated"},
		"damaged JSON":             {append(begin, outbox, l.Insert(77, 4, binlogtest.OutboxRow(1, "k", wire{0, 1}, "ab"))), "damaged"},
		"an unknown collation":     {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeVarchar, Meta: wire{1, 0}, Collation: 240})), "collation 240"},
		"an unknown type":          {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: 99}), l.Insert(77, 1, wire{0xfe, 1})), "type 99"},
		"a missing label":          {append(begin, l.TableMap(77, "shop", "outbox", true, enumCol), l.Insert(77, 1, wire{0xfe, 3})), "label 3 of 2"},
		"seven digits of seconds":  {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeTime2, Meta: wire{7}})), "invalid length"},
		"five bytes of length":     {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeJSON, Meta: wire{5}})), "invalid length"},
		"nine bytes of bits":       {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeBit, Meta: wire{1, 8}})), "invalid length"},
		"three bytes of label":     {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeString, Meta: wire{binlog.TypeEnum, 3}, Labels: []string{"a"}})), "invalid length"},
		"a scale beyond precision": {append(begin, l.TableMap(77, "shop", "outbox", true, col{Name: "id", Type: binlog.TypeNewDecimal, Meta: wire{5, 6}})), "invalid length"},
		"fewer names than columns": {append(begin, l.Event(binlog.EventTableMap, append(wire{}.Uint(6, 77).Uint(2, 1).Name("shop").Name("outbox").LengthEncoded(2).Byte(binlog.TypeLong).Byte(binlog.TypeLong).LengthEncoded(0).Byte(0).Byte(4).LengthEncoded(3).LengthEncoded(2), "id"...))), "1 names"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if err := feed(testDecoder(inFile), c.events...); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

var enumCol = col{Name: "id", Type: binlog.TypeString, Meta: wire{binlog.TypeEnum, 1}, Collation: binlogtest.Latin1Collation, Labels: []string{"caf\xe9", "\x80"}}

func TestDecodeLabels(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", true, enumCol), l.Insert(77, 1, wire{0xfe, 1}, wire{0xfe, 2}, wire{0xfe, 0}), l.XID())
	b, _ := d.NextBatch()
	for i, want := range []string{"café", "€", ""} {
		if got := string(b.Rows[i].Values[0].Data); got != want {
			t.Errorf("label %q, want %q", got, want)
		}
	}
}

// Events in a compressed transaction may exceed the decompression buffer, and their truncation is always detected.
func TestDecodeCompressedLargeRow(t *testing.T) {
	t.Parallel()
	const payloadBuffer = 64 << 10 // as in binlog.PayloadReader
	for _, size := range []int{10, payloadBuffer - 100, payloadBuffer, 3 * payloadBuffer} {
		text := strings.Repeat("x", size)
		document := append(wire{binlogtest.JSONString, byte(size) | 0x80, byte(size>>7) | 0x80, byte(size >> 14)}, text...)
		l, inner, d := &binlogtest.Log{Offset: 4}, &binlogtest.Log{}, testDecoder(inFile)
		events := []wire{inner.Query("BEGIN"), inner.OutboxMap(), inner.Insert(77, 4, binlogtest.OutboxRow(1, "k", document, "ab")), inner.OutboxInsert(2), inner.XID()}
		mustFeed(t, d, l.AnonymousGTID(), l.Payload(0, events...))
		b, _ := d.NextBatch()
		if len(b.Rows) != 2 || string(b.Rows[0].Values[2].Data) != `"`+text+`"` || string(b.Rows[1].Values[0].Data) != "2" {
			t.Errorf("%d bytes: %d rows", size, len(b.Rows))
		}
		for _, cut := range []int{1, 18, 19, 20, size} {
			d, whole := testDecoder(inFile), inner.Insert(77, 4, binlogtest.OutboxRow(1, "k", document, "ab"))
			if err := feed(d, l.AnonymousGTID(), l.Payload(255, inner.Query("BEGIN"), inner.OutboxMap(), whole[:len(whole)-cut])); !errors.Is(err, binlog.ErrTruncated) {
				t.Errorf("%d bytes without the last %d: %v", size, cut, err)
			}
		}
	}
}

// The signedness and character set lists have entries for some columns that do not need one.
func TestMetadataListsStayAligned(t *testing.T) {
	t.Parallel()
	year := col{Name: "y", Type: binlog.TypeYear, Unsigned: true}
	number, text := col{Name: "n", Type: binlog.TypeLong}, col{Name: "t", Type: binlog.TypeVarchar, Meta: wire{}.Uint(2, 40), Collation: binlogtest.Latin1Collation}
	for _, c := range []struct {
		name    string
		at      position.Position
		columns []col
		row     wire
		want    string
	}{
		{"a YEAR before a number", byGTID, []col{year, number}, wire{0}.Byte(126).Uint(4, 0xffffffff), "2026 -1"},
		{"a VECTOR before text", byGTID, []col{{Name: "v", Type: binlog.TypeVector, Meta: wire{4}, Collation: binlogtest.BinaryCollation}, text}, wire{0}.Uint(4, 1).Text("v").Byte(1).Text("\xe9"), "v é"},
		{"a GEOMETRY before text", byGTID, []col{{Name: "g", Type: binlog.TypeGeometry, Meta: wire{4}}, text}, wire{0}.Uint(4, 1).Text("g").Byte(1).Text("\xe9"), "g é"},
		{"a GEOMETRY before text, MariaDB", mariadb, []col{{Name: "g", Type: binlog.TypeGeometry, Meta: wire{4}, Collation: binlogtest.BinaryCollation}, text}, wire{0}.Uint(4, 1).Text("g").Byte(1).Text("\xe9"), "g é"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(c.at)
			begin := []wire{l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN")}
			if c.at.MariaDB {
				begin = []wire{l.MariaDBGTID(0, 11, 0)}
			}
			mustFeed(t, d, append(begin, l.TableMap(77, "shop", "outbox", true, c.columns...), l.Insert(77, len(c.columns), c.row), l.XID())...)
			b, ok := d.NextBatch()
			if !ok {
				t.Fatal("no row")
			}
			if v := b.Rows[0].Values; string(v[0].Data)+" "+string(v[1].Data) != c.want {
				t.Errorf("%q %q, want %q", v[0].Data, v[1].Data, c.want)
			}
		})
	}
}

// Number formats come from the catalog, as long as the column exists there with the same type.
func TestAppliesNumberFormats(t *testing.T) {
	t.Parallel()
	columns := []col{{Name: "z", Type: binlog.TypeLong, Unsigned: true}, {Name: "f", Type: binlog.TypeFloat, Meta: wire{4}}}
	row := wire{0}.Uint(4, 42).Uint(4, uint64(math.Float32bits(1.5)))
	formatted := []binlog.ColumnDefinition{{Name: "f", DataType: "float", ColumnType: "float(7,3)", Precision: 7, Scale: 3}, {Name: "z", DataType: "int", ColumnType: "int(6) unsigned zerofill", Precision: 10}}
	for _, c := range []struct {
		name        string
		definitions []binlog.ColumnDefinition
		err         error
		want        string
	}{
		{"in the catalog", formatted, nil, "000042 1.500"},
		{"another type now", []binlog.ColumnDefinition{{Name: "z", DataType: "bigint", ColumnType: "bigint(20) unsigned zerofill"}, formatted[0]}, nil, "42 1.500"},
		{"renamed", formatted[:1], nil, "42 1.500"},
		{"gone", nil, client.SchemaUnknownError(sqltext.TableName{Schema: "shop", Name: "outbox"}, "it is gone"), "42 1.5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(byGTID)
			d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return c.definitions, c.err }
			mustFeed(t, d, l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", true, columns...), l.Insert(77, 2, row), l.XID())
			b, _ := d.NextBatch()
			if v := b.Rows[0].Values; string(v[0].Data)+" "+string(v[1].Data) != c.want {
				t.Errorf("%q %q, want %q", v[0].Data, v[1].Data, c.want)
			}
		})
	}
	l, d, lost := &binlogtest.Log{Offset: 4}, testDecoder(byGTID), errors.New("connection lost")
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return nil, lost }
	if err := feed(d, l.GTID(binlogtest.ServerA, 11), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", true, columns...)); !errors.Is(err, lost) {
		t.Errorf("got %v, want the lookup's error", err)
	}
}

// A column that the binlog omits (binlog_row_image=MINIMAL) is not NULL.
func TestDecodeAbsentColumns(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	body := append(wire{}.Uint(6, 77).Uint(2, 1).Uint(2, 2).LengthEncoded(4).Byte(0x05), wire{0x02}.Uint(8, 9)...) // only id and payload are logged, and payload is NULL
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Event(binlog.EventWriteRows, body), l.XID())
	b, _ := d.NextBatch()
	for i, want := range []source.State{source.Present, source.Absent, source.Null, source.Absent} {
		if got := b.Rows[0].Values[i].State; got != want {
			t.Errorf("column %d: state %d, want %d", i, got, want)
		}
	}
}

// With lower_case_table_names the server logs names in lower case, however they are configured.
func TestDecodeFoldsNames(t *testing.T) {
	t.Parallel()
	cfg := testConfig(inFile)
	cfg.Tables, cfg.Server.FoldsNames = []sqltext.TableName{{Schema: "Shop", Name: "OutBox"}}, true
	d := newTestDecoder(cfg, position.StartExactly(inFile))
	l := &binlogtest.Log{Offset: 4}
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID())
	if rows, _ := take(t, d); len(rows) != 1 {
		t.Errorf("rows %v", rows)
	}
}

// The transactions before a large one get their own batch and position, so a chunk has rows of only one transaction.
func TestLargeTransactionStartsNewBatch(t *testing.T) {
	t.Parallel()
	for _, by := range []position.Position{inFile, byGTID} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(by)
		size := []int{3, 4, 2*batchRows + 7}
		for i, rows := range size {
			if by.ByGTID {
				mustFeed(t, d, l.GTID(binlogtest.ServerA, uint64(i+11)))
			} else {
				mustFeed(t, d, l.AnonymousGTID())
			}
			mustFeed(t, d, l.Query("BEGIN"), l.OutboxMap())
			for n := range rows {
				mustFeed(t, d, l.OutboxInsert(uint64(n)))
			}
			mustFeed(t, d, l.XID())
		}
		var rows []int
		var positions []source.Position
		for {
			b, ok := d.NextBatch()
			if !ok {
				break
			}
			rows, positions = append(rows, len(b.Rows)), append(positions, b.Position)
			if first, last := b.Rows[0].Tx, b.Rows[len(b.Rows)-1].Tx; b.Position == "" && first != last {
				t.Errorf("a chunk has rows of %s and %s", first.ID, last.ID)
			}
		}
		if want := []int{7, batchRows, batchRows + 7}; !slices.Equal(rows, want) {
			t.Fatalf("batches of %v, want %v", rows, want)
		}
		if positions[0] == "" || positions[1] != "" || positions[2] == "" || positions[0] == positions[2] {
			t.Errorf("positions %q", positions)
		}
	}
}

func TestOnlyLastChunkHasPosition(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap())
	const n = 5*batchRows + 7
	for i := range uint64(n) {
		mustFeed(t, d, l.OutboxInsert(i))
	}
	mustFeed(t, d, l.XID())
	next := uint32(0)
	for {
		b, ok := d.NextBatch()
		if !ok {
			break
		}
		for _, r := range b.Rows {
			if r.Index != next {
				t.Fatalf("row %d has index %d", next, r.Index)
			}
			next++
		}
		if (b.Position != "") != (next == n) {
			t.Errorf("position %q after %d rows", b.Position, next)
		}
	}
	if next != n || !d.Idle() {
		t.Errorf("%d rows", next)
	}
}
