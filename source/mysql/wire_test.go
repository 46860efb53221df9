package mysql

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"net"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/klauspost/compress/zstd"
)

// Events as the server's source documents them (libs/mysql/binlog/event, sql/log_event.h of MariaDB).

const (
	checksumBytes__w          = 4
	eventAnonymousGTID__w     = 34
	eventFormatDescription__w = 15
	eventGTID__w              = 33
	eventHeartbeat__w         = 27
	eventMariaGTID__w         = 162
	eventPayload__w           = 40
	eventQuery__w             = 2
	eventRotate__w            = 4
	eventTableMap__w          = 19
	eventTaggedGTID__w        = 42
	eventWriteRows__w         = 30
	eventXAPrepare__w         = 38
	eventXID__w               = 16
	flagArtificial__w         = 0x20
	headerBytes__w            = 19
	jsonInt16__w              = 0x05
	jsonSmallObject__w        = 0x00
	typeJSON__w               = 245
	typeLong__w               = 3
	typeLongLong__w           = 8
	typeString__w             = 254
	typeTiny__w               = 1
	typeVarchar__w            = 15
	typeYear__w               = 13
	packetLimit               = 1<<24 - 1
)

type wire []byte

func (w wire) Byte(v int) wire { return append(w, byte(v)) }
func (w wire) Uint(n int, v uint64) wire {
	return append(w, binary.LittleEndian.AppendUint64(nil, v)[:n]...)
}
func (w wire) Text(s string) wire { return append(w, s...) }
func (w wire) Name(s string) wire { return w.Byte(len(s)).Text(s).Byte(0) }

func (w wire) LengthEncoded(n int) wire {
	switch {
	case n < 251:
		return w.Byte(n)
	case n < 1<<16:
		return w.Byte(0xfc).Uint(2, uint64(n))
	case n < 1<<24:
		return w.Byte(0xfd).Uint(3, uint64(n))
	}
	return w.Byte(0xfe).Uint(8, uint64(n))
}

// varint is mysql::serialization's: the first byte's trailing ones tell how many follow.
func (w wire) varint(v uint64) wire {
	n := max(0, (bits.Len64(v)-1)/7)
	if n >= 8 {
		return w.Byte(0xff).Uint(8, v)
	}
	return w.Uint(n+1, v<<(n+1)|(1<<n-1))
}

// Log writes events behind one another, as a file holds them.
type Log struct {
	Offset      uint64
	checksum    bool
	Timestamp   uint32
	ServerID    uint32
	OmitOffsets bool // MariaDB: no place is told
}

func (l *Log) event(kind byte, body wire) wire {
	size := headerBytes__w + len(body)
	if l.checksum {
		size += checksumBytes__w
	}
	l.Offset += uint64(size)
	end := l.Offset
	if l.OmitOffsets {
		end = 0
	}
	return l.RawEvent(kind, 0, end, body)
}

func (l *Log) RawEvent(kind byte, flags int, end uint64, body wire) wire {
	size := headerBytes__w + len(body)
	if l.checksum {
		size += checksumBytes__w
	}
	w := wire{}.Uint(4, uint64(l.Timestamp)).Byte(int(kind)).Uint(4, uint64(l.ServerID)).Uint(4, uint64(size)).Uint(4, end&0xffffffff).Uint(2, uint64(flags))
	w = append(w, body...)
	if l.checksum {
		w = w.Uint(4, uint64(crc32.ChecksumIEEE(w)))
	}
	return w
}

func (l *Log) rotate(file string, pos uint64) wire {
	return l.event(eventRotate__w, wire{}.Uint(8, pos).Text(file))
}

func (l *Log) artificialRotate(file string, pos uint64) wire {
	return l.RawEvent(eventRotate__w, flagArtificial__w, 0, wire{}.Uint(8, pos).Text(file))
}

// FormatDescription says whether checksums follow; it has one of its own in any case.
func (l *Log) FormatDescription(checksums bool) wire {
	body := wire{}.Uint(2, 4).Text("8.4.0").Text(strings.Repeat("\x00", 45)).Uint(4, 0).Byte(headerBytes__w).Text(strings.Repeat("\x38", 40))
	if checksums {
		body = body.Byte(1)
	} else {
		body = body.Byte(0)
	}
	kept := l.checksum
	l.checksum = true
	e := l.event(eventFormatDescription__w, body)
	l.checksum = kept
	return e
}

var (
	serverA = uuid.MustParse("aaaaaaaa-0000-1111-2222-333333333333")
	serverB = uuid.MustParse("bbbbbbbb-0000-1111-2222-333333333333")
)

const commitMicros = 1_796_042_096_123_456 // 2026-11-30 12:34:56.123456

func (l *Log) GTID(id uuid.UUID, number uint64) wire {
	return l.event(eventGTID__w, gtidBody(id, number))
}

func gtidBody(id uuid.UUID, number uint64) wire {
	return append(wire{1}, id[:]...).Uint(8, number).Byte(2).Uint(8, 0).Uint(8, 1).Uint(7, commitMicros|1<<55).Uint(7, 1).LengthEncoded(300).Uint(4, 80400)
}

func (l *Log) taggedGTID(id uuid.UUID, tag string, number uint64) wire {
	return l.event(eventTaggedGTID__w, taggedBody(id, tag, number))
}

func taggedBody(id uuid.UUID, tag string, number uint64) wire {
	fields := wire{}.varint(1)
	for _, b := range id {
		fields = fields.varint(uint64(b))
	}
	fields = fields.varint(2).varint(number << 1).varint(3).varint(uint64(len(tag))).Text(tag)
	fields = fields.varint(4).varint(2).varint(5).varint(4).varint(6).varint(commitMicros).varint(8).varint(300).varint(9).varint(80400)
	w := wire{}.varint(1).varint(uint64(len(fields) + 5)).varint(10).varint(0).varint(0)
	return append(w, fields...)
}

func (l *Log) AnonymousGTID() wire { return l.event(eventAnonymousGTID__w, gtidBody(uuid.UUID{}, 0)) }

func (l *Log) MariaDBGTID(domain, number uint64, flags int) wire {
	return l.event(eventMariaGTID__w, wire{}.Uint(8, number).Uint(4, domain).Byte(flags).Uint(6, 0))
}

func queryBody(schema, text string) wire {
	return wire{}.Uint(4, 7).Uint(4, 0).Byte(len(schema)).Uint(2, 0).Uint(2, 3).Text("xyz").Text(schema).Byte(0).Text(text)
}

func (l *Log) query(text string) wire { return l.event(eventQuery__w, queryBody("shop", text)) }

func (l *Log) XID() wire { return l.event(eventXID__w, wire{}.Uint(8, 99)) }

// col is a column of a table map.
type col struct {
	name      string
	Type      byte
	meta      wire
	unsigned  bool
	collation int      // of a string
	labels    []string // of ENUM (SET is not built here)
}

const (
	UTF8Collation   = 45
	binaryCollation = 63
	latin1Collation = 8
)

var OutboxColumns = []col{
	{name: "id", Type: typeLongLong__w, unsigned: true},
	{name: "k", Type: typeVarchar__w, meta: wire{}.Uint(2, 1020), collation: UTF8Collation},
	{name: "payload", Type: typeJSON__w, meta: wire{4}},
	{name: "raw", Type: typeString__w, meta: wire{typeString__w, 4}, collation: binaryCollation},
}

// tableMap describes a table; with full it names the columns.
func (l *Log) tableMap(id uint64, schema, name string, full bool, cols ...col) wire {
	return l.event(eventTableMap__w, tableMapBody(id, schema, name, full, cols...))
}

func tableMapBody(id uint64, schema, name string, full bool, cols ...col) wire {
	w := wire{}.Uint(6, id).Uint(2, 1).Name(schema).Name(name).LengthEncoded(len(cols))
	var meta, signs, charsets, names, enums, enumCharsets wire
	numbers := 0
	for _, c := range cols {
		w, meta = w.Byte(int(c.Type)), append(meta, c.meta...)
		names = names.LengthEncoded(len(c.name)).Text(c.name)
		switch c.Type {
		case typeLongLong__w, typeLong__w, typeTiny__w, typeYear__w:
			if numbers%8 == 0 {
				signs = signs.Byte(0)
			}
			if c.unsigned {
				signs[numbers/8] |= 0x80 >> (numbers % 8)
			}
			numbers++
		}
		if c.labels != nil {
			enums = enums.LengthEncoded(len(c.labels))
			for _, label := range c.labels {
				enums = enums.LengthEncoded(len(label)).Text(label)
			}
			enumCharsets = enumCharsets.LengthEncoded(c.collation)
		} else if c.collation != 0 {
			charsets = charsets.LengthEncoded(c.collation)
		}
	}
	w = append(w.LengthEncoded(len(meta)), meta...)
	w = append(w, make(wire, (len(cols)+7)/8)...)
	for kind, field := range []wire{1: signs, 3: charsets, 4: names, 6: enums, 11: enumCharsets} {
		if len(field) > 0 && (full || kind == 1 || kind == 3) {
			w = append(w.Byte(kind).LengthEncoded(len(field)), field...)
		}
	}
	return append(w.Byte(200).LengthEncoded(3), "???"...) // a kind that is not known
}

// insert is a WRITE_ROWS event, version 2 with extra data.
func (l *Log) insert(id uint64, columns int, rows ...wire) wire {
	return l.event(eventWriteRows__w, insertBody(id, columns, rows...))
}

func insertBody(id uint64, columns int, rows ...wire) wire {
	w := wire{}.Uint(6, id).Uint(2, 1).Uint(2, 5).Text("abc").LengthEncoded(columns)
	for range (columns + 7) / 8 {
		w = w.Byte(0xff)
	}
	for _, r := range rows {
		w = append(w, r...)
	}
	return w
}

// outboxRow is a row of outboxCols; raw without the zeros at its end.
func outboxRow(id uint64, key string, payload wire, raw string) wire {
	return append(wire{0xf0}.Uint(8, id).Uint(2, uint64(len(key))).Text(key).Uint(4, uint64(len(payload))), payload...).Byte(len(raw)).Text(raw)
}

// smallJSON is {"a": n}.
func smallJSON(n int16) wire {
	return wire{jsonSmallObject__w}.Uint(2, 1).Uint(2, 12).Uint(2, 11).Uint(2, 1).Byte(jsonInt16__w).Uint(2, uint64(uint16(n))).Text("a")
}

// payloadEvent packs events, which have no checksums, into one.
func (l *Log) payload(compression int, events ...wire) wire {
	all := bytes.Join(asBytes(events), nil)
	packed := all
	if compression == 0 {
		z, _ := zstd.NewWriter(nil)
		packed = z.EncodeAll(all, nil)
	}
	field := wire{}.LengthEncoded(compression)
	w := append(wire{}.LengthEncoded(2).LengthEncoded(len(field)), field...)
	size := wire{}.LengthEncoded(len(all))
	w = append(w.LengthEncoded(3).LengthEncoded(len(size)), size...)
	return l.event(eventPayload__w, append(w.LengthEncoded(0), packed...))
}

func asBytes(w []wire) [][]byte {
	b := make([][]byte, len(w))
	for i := range w {
		b[i] = w[i]
	}
	return b
}

// Deflate is MariaDB's compressed form.
func Deflate(b []byte) wire {
	var z bytes.Buffer
	w := zlib.NewWriter(&z)
	_, _ = w.Write(b)
	_ = w.Close()
	return append(wire{0x82}.Byte(len(b)>>8).Byte(len(b)&0xff), z.Bytes()...)
}

func (l *Log) OutboxMap() wire { return l.tableMap(77, "shop", "outbox", true, OutboxColumns...) }
func (l *Log) OutboxInsert(id uint64) wire {
	return l.insert(77, len(OutboxColumns), outboxRow(id, "k", smallJSON(1), "ab"))
}

// Dump is a scripted server at the other end of a pipe, in a synctest bubble.
type Dump struct {
	Log
	t    *testing.T
	conn net.Conn
	seq  byte
}

// Packets is a packet's bytes: pieces of 2^24-1 while there is that much, then the rest, which may be empty.
func (d *Dump) Packets(b []byte) []byte {
	var all []byte
	for {
		n := min(len(b), packetLimit)
		all = append(append(all, byte(n), byte(n>>8), byte(n>>16), d.seq), b[:n]...)
		d.seq++
		b = b[n:]
		if n < packetLimit {
			return all
		}
	}
}

func (d *Dump) Write(b []byte) {
	if _, err := d.conn.Write(b); err != nil {
		d.t.Errorf("send: %v", err)
	}
}

func (d *Dump) send(events ...wire) {
	for _, e := range events {
		d.Write(d.Packets(append([]byte{0}, e...)))
	}
}

func (d *Dump) heartbeat() {
	d.send(d.Log.RawEvent(eventHeartbeat__w, 0, d.Offset, wire{}.Text("binlog.000001")))
}

func (d *Dump) SendUnrelated(n uint64) { d.send(d.GTID(serverB, n), d.query("BEGIN"), d.XID()) }

func (d *Dump) SendRows(n uint64, ids ...uint64) {
	d.send(d.GTID(serverA, n), d.query("BEGIN"), d.OutboxMap())
	for _, id := range ids {
		d.send(d.OutboxInsert(id))
	}
	d.send(d.XID())
}

// xaFormat is the format of the scripts' XA transactions. It is an unsigned number, and some coordinators use all of its four bytes.
const xaFormat = 3284271494

// XAName is the name of an XA transaction as statements have it.
func XAName(xid byte) string { return fmt.Sprintf("X'%x',X'',%d", xid, uint32(xaFormat)) }

// XAPrepare is the event that ends the group of an XA transaction; in one phase it is a commit.
func (l *Log) XAPrepare(xid byte, onePhase int) wire {
	return l.event(eventXAPrepare__w, wire{}.Byte(onePhase).Uint(4, xaFormat).Uint(4, 1).Uint(4, 0).Byte(int(xid)))
}
