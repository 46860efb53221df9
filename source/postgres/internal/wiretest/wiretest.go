// Package wiretest stands in for PostgreSQL in tests. It builds replication protocol and pgoutput messages, following
// "Logical Replication Message Formats" in the PostgreSQL manual, and has a Server that answers statements from a
// script.
package wiretest

import (
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// Message is an encoded message. Its methods append a field.
type Message []byte

// U8 appends a byte.
func (m Message) U8(v byte) Message { return append(m, v) }

// U16 appends an Int16.
func (m Message) U16(v int) Message { return binary.BigEndian.AppendUint16(m, uint16(v)) }

// U32 appends an Int32.
func (m Message) U32(v uint32) Message { return binary.BigEndian.AppendUint32(m, v) }

// U64 appends an Int64.
func (m Message) U64(v uint64) Message { return binary.BigEndian.AppendUint64(m, v) }

// Str appends a NUL-terminated string.
func (m Message) Str(s string) Message { return append(append(m, s...), 0) }

// Column is a column of a Relation message.
type Column struct {
	name string
	oid  uint32
}

// Col returns a column with the given type OID.
func Col(name string, oid uint32) Column { return Column{name, oid} }

// OutboxColumns are the columns of a typical outbox table.
var OutboxColumns = []Column{
	{"id", pgtype.Int8OID},
	{"key", pgtype.TextOID},
	{"payload", pgtype.JSONBOID},
	{"raw", pgtype.ByteaOID},
}

// CommitTime is the commit time of every transaction.
var CommitTime = time.Date(2026, 11, 30, 12, 34, 56, 123456000, time.UTC)

// commitMicros is CommitTime in the protocol's form: microseconds since 2000-01-01.
var commitMicros = uint64(CommitTime.Sub(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Microseconds())

// Relation returns a Relation message.
func Relation(oid uint32, schema, name string, columns ...Column) Message {
	const (
		defaultReplicaIdentity = 'd'
		noTypeModifier         = 0xFFFFFFFF // -1
	)
	m := Message{'R'}.U32(oid).Str(schema).Str(name).U8(defaultReplicaIdentity).U16(len(columns))
	for _, c := range columns {
		m = m.U8(noFlags).Str(c.name).U32(c.oid).U32(noTypeModifier)
	}
	return m
}

// Values of the fields that tests do not vary.
const (
	noFlags  = 0
	sendTime = 0
	xid      = 700
)

// Begin returns a Begin message.
func Begin(commitLSN uint64) Message { return Message{'B'}.U64(commitLSN).U64(commitMicros).U32(xid) }

// Commit returns a Commit message.
func Commit(commitLSN, endLSN uint64) Message {
	return Message{'C'}.U8(noFlags).U64(commitLSN).U64(endLSN).U64(commitMicros)
}

// Unchanged stands for an unchanged TOAST value in Insert.
const Unchanged = "\x00unchanged"

// Insert returns an Insert message. Each value is a string, Unchanged, or nil for NULL.
func Insert(oid uint32, values ...any) Message {
	m := Message{'I'}.U32(oid).U8('N').U16(len(values))
	for _, v := range values {
		text, _ := v.(string)
		switch {
		case v == nil:
			m = m.U8('n') // NULL
		case text == Unchanged:
			m = m.U8('u') // unchanged
		default:
			m = append(m.U8('t').U32(uint32(len(text))), text...) // text, with its length
		}
	}
	return m
}

// Truncate returns a Truncate message.
func Truncate(options byte, oids ...uint32) Message {
	m := Message{'T'}.U32(uint32(len(oids))).U8(options)
	for _, oid := range oids {
		m = m.U32(oid)
	}
	return m
}

// XLogData wraps a pgoutput message as the walsender does.
func XLogData(lsn uint64, m Message) Message {
	return Frame('d', append(Message{'w'}.U64(lsn).U64(lsn).U64(sendTime), m...))
}

// Keepalive returns a framed keepalive.
func Keepalive(end uint64, replyRequested bool) Message {
	var reply byte
	if replyRequested {
		reply = 1
	}
	return Frame('d', Message{'k'}.U64(end).U64(sendTime).U8(reply))
}

// Frame adds the type and length of the frontend/backend protocol.
func Frame(kind byte, m Message) Message { return append(Message{kind}.U32(uint32(len(m)+4)), m...) }
