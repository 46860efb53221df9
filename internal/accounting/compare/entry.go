package compare

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/sortkey"
)

// entry encodes and decodes the fields of one entry of a temporary file. An integer is a varint, and a byte string
// follows its length. Fields have no tags, so they must be read in the order in which they were written.
//
// Each read consumes its field. Reading past the end yields zero values.
type entry struct{ b []byte }

func (e *entry) int(v int64)    { e.b = binary.AppendVarint(e.b, v) }
func (e *entry) bytes(v []byte) { e.b = append(binary.AppendUvarint(e.b, uint64(len(v))), v...) }
func (e *entry) string(v string) {
	e.b = append(binary.AppendUvarint(e.b, uint64(len(v))), v...)
}

func (e *entry) bool(v bool) {
	if v {
		e.int(1)
	} else {
		e.int(0)
	}
}

func (e *entry) readBool() bool { return e.readInt() == 1 }

func (e *entry) readInt() int64 {
	v, n := binary.Varint(e.b)
	e.b = e.b[max(n, 0):] // n is negative if the varint overflows
	return v
}

// readBytes returns a part of the entry, not a copy.
func (e *entry) readBytes() []byte {
	size, n := binary.Uvarint(e.b)
	e.b = e.b[max(n, 0):]
	v := e.b[:min(size, uint64(len(e.b)))]
	e.b = e.b[len(v):]
	return v
}

// The types of entries in the temporary files.
const (
	isEvent = iota
	isRecord
	isReplay // a record that `outboxd replay` wrote
	// isSuccessor occurs only in the files of the events that have no record. It shows that a key does have a record,
	// which may have replaced or overtaken theirs.
	isSuccessor
)

// expected is an Event as the temporary files hold it. A field without a comment is the one of that name in Event.
// Times are in Unix microseconds.
type expected struct {
	digest        digest
	ignored       int64  // see lenientDigest
	key           []byte // see keyHash; empty for a null key
	at            int64  // Event.At
	stamp         int64  // Event.Timestamp
	hasCommitTime bool
	tombstone     bool // Event.Value is nil
	columnTime    bool
	hasInstant    bool
	erased        bool
	tx, position  string
	rejection     string
	payload       payloadRef // where Event.Value is stored, if the event needs a schema
	origin
}

// isRejected reports whether the event's row cannot become a record.
func (e *expected) isRejected() bool { return e.rejection != "" }

// needsSchema is Event.NeedsSchema.
func (e *expected) needsSchema() bool { return e.payload.size != 0 }

// createdAt returns the row's creation time, or 0. It avoids a table's commit time, which may be that of an update.
func (e *expected) createdAt() int64 {
	if e.hasCommitTime {
		return e.created
	}
	return e.at
}

func (e *expected) sortRow() sortkey.Row {
	row := sortkey.Row{Rank: e.rank, Created: e.createdAt(), Tx: sortkey.TransactionOf(e.tx), ColumnTime: e.columnTime}
	if e.hasCommitTime {
		row.Committed = e.at
	}
	return row
}

func (e *expected) equals(record observed) bool { return e.digest == record.digest }

func (e *expected) sameKey(record observed) bool { return bytes.Equal(e.key, record.key) }

// mayEqual reports whether a record has the event's key, and a value that cannot be compared for lack of its schema.
func (e *expected) mayEqual(record observed) bool {
	return record.whySchemaUnusable != "" && e.sameKey(record)
}

// write appends the event, whose id in Kafka the entry has already. The row's id is usually the same, and its times are
// usually close to each other, which saves a third of the bytes.
func (e *expected) write(out *entry, id []byte) {
	out.int(int64(e.digest))
	out.int(e.ignored)
	out.bytes(e.key)
	out.int(e.at)
	out.int(e.stamp - e.at)
	out.bool(e.hasCommitTime)
	out.bool(e.tombstone)
	out.string(e.tx)
	out.string(e.position)
	out.int(e.payload.offset)
	out.int(e.payload.size)
	out.bool(e.columnTime)
	out.bool(e.hasInstant)
	out.bool(e.erased)
	out.string(e.rejection)
	out.int(e.topicIndex)
	out.int(e.partitionHash)
	out.int(e.table)
	out.int(e.created - e.at)
	out.int(e.rank)
	out.bool(bytes.Equal(e.id, id))
	if !bytes.Equal(e.id, id) {
		out.bytes(e.id)
	}
	out.bool(e.inLog)
	out.int(e.traits.Created)
	out.int(e.traits.Sequence)
	out.int(e.traits.Committed)
	out.int(e.traits.Ordinal)
}

// readExpected decodes the fields that expected.write writes. They are listed here in the order of the entry.
func readExpected(r *entry, id []byte) expected {
	readID := func() []byte {
		if r.readBool() {
			return id
		}
		return r.readBytes()
	}
	e := expected{
		digest:        digest(r.readInt()),
		ignored:       r.readInt(),
		key:           r.readBytes(),
		at:            r.readInt(),
		stamp:         r.readInt(),
		hasCommitTime: r.readBool(),
		tombstone:     r.readBool(),
		tx:            string(r.readBytes()),
		position:      string(r.readBytes()),
		payload:       payloadRef{offset: r.readInt(), size: r.readInt()},
		columnTime:    r.readBool(),
		hasInstant:    r.readBool(),
		erased:        r.readBool(),
		rejection:     string(r.readBytes()),
		origin: origin{
			topicIndex:    r.readInt(),
			partitionHash: r.readInt(),
			table:         r.readInt(),
			created:       r.readInt(),
			rank:          r.readInt(),
			id:            readID(),
			inLog:         r.readBool(),
			traits: evidence.Traits{
				Created:   r.readInt(),
				Sequence:  r.readInt(),
				Committed: r.readInt(),
				Ordinal:   r.readInt(),
			},
		},
	}
	e.stamp += e.at
	e.created += e.at
	return e
}

// origin is Event.Origin as the temporary files hold it.
type origin struct {
	table         int64 // index into Comparison.names
	created, rank int64
	id            []byte
	traits        evidence.Traits
	inLog         bool

	// These give its evidence.Location.
	topicIndex, partitionHash int64
	committed                 int64 // not in the files; noteCommits sets it
}

func (c *Comparison) originOf(o *origin) evidence.Row {
	out := evidence.Row{Table: c.names[o.table], ID: o.id, Traits: o.traits, Rank: o.rank, InLog: o.inLog}
	out.Location = evidence.Location{Topic: c.names[o.topicIndex], Partition: -1}
	if count := len(c.extents[out.Location.Topic]); count > 0 && o.partitionHash >= 0 {
		out.Location.Partition = int32(o.partitionHash % int64(count))
	}
	if o.committed != 0 {
		out.Location.Committed = time.UnixMicro(o.committed).UTC()
	}
	if o.created != 0 {
		out.Created = time.UnixMicro(o.created).UTC()
	}
	return out
}

// observed is a Record as the temporary files hold it.
type observed struct {
	digest            digest
	ignored           int64
	key               []byte // as in expected
	partition, offset int64
	at                int64 // its timestamp
	position          string
	schemaID          int64  // 0 if it has none, or once matchSchemas has matched it
	whySchemaUnusable string // why the value cannot be compared
}

// readObserved decodes the fields that AddSighting writes.
func readObserved(r *entry) observed {
	return observed{
		digest:    digest(r.readInt()),
		ignored:   r.readInt(),
		key:       r.readBytes(),
		partition: r.readInt(),
		offset:    r.readInt(),
		at:        r.readInt(),
		position:  string(r.readBytes()),
		schemaID:  r.readInt(),
	}
}

// A group holds the events and records that share a topic and ID.
type group struct {
	topic   int64
	id      []byte
	events  []expected
	records []observed
	replays []observed // the records that `outboxd replay` wrote
}

// add decodes the rest of an entry of the given kind, and appends it to g.
func (g *group) add(kind int64, r *entry) {
	switch kind {
	case isEvent:
		g.events = append(g.events, readExpected(r, g.id))
	case isRecord:
		g.records = append(g.records, readObserved(r))
	case isReplay:
		g.replays = append(g.replays, readObserved(r))
	}
}

// noteCommits gives each event the latest commit time that its first record allows.
func (g *group) noteCommits() {
	for i := range g.events {
		event := &g.events[i]
		for _, record := range g.records {
			at := CommittedBy(record.at, event.columnTime)
			if event.equals(record) && (event.committed == 0 || at < event.committed) {
				event.committed = at
			}
		}
	}
}

// CommittedBy returns the latest commit time that a record's timestamp allows. columnTime is as in Event.
func CommittedBy(timestamp int64, columnTime bool) int64 {
	if columnTime { // the transaction may have stayed open
		return timestamp + hour
	}
	return timestamp
}

// hasOtherValue reports whether a record has the key of an event, but equals none.
func (g *group) hasOtherValue() bool {
	differs := func(record observed) bool {
		return !slices.ContainsFunc(g.events, func(e expected) bool { return e.equals(record) }) &&
			slices.ContainsFunc(g.events, func(e expected) bool { return e.sameKey(record) })
	}
	return slices.ContainsFunc(g.records, differs) || slices.ContainsFunc(g.replays, differs)
}
