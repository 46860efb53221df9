package compare

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
)

// Options configures a Comparison.
type Options struct {
	Dir string // for temporary files; "": the system default
	// OnFinding is called for each finding, in no particular order.
	OnFinding func(Finding) error
	// Progress, if not nil, is called with what Compare or FindGap is doing, and how much of that is done.
	Progress func(what string, done, total int64)
	// OnOutcome, if not nil, is called once for each row. It is not used with OtherRelay.
	OnOutcome func(Outcome)
	// ReportExtra makes a record without an event a finding. Set it only if all events of the topics are added.
	ReportExtra bool
	// EventsReadAt, unless it is zero, is when the reading of the events began. A later record is not extra.
	EventsReadAt time.Time
	// KeysMayChange means that the application updates rows on purpose, and that all ids come from one table.
	KeysMayChange bool
	// RowsSince, unless it is zero, means that the rows from before that time are not among the events.
	RowsSince time.Time
	// OtherRelay means that the events are another relay's records. The relays may cover different periods, so entries
	// outside their common range are not discrepancies.
	OtherRelay bool
	// OnlyBytes compares JSON byte for byte too, which is several times as fast. The result holds only if the report's
	// BytesDiffer is false.
	OnlyBytes bool
	// IgnoreOrder makes Compare leave out the check of each aggregate's order.
	IgnoreOrder bool

	// Encode is required if an event has NeedsSchema.
	Encode EncodeFunc
	// Accepts, if not nil, is evidence.Audit.Accepts. It is asked about each row that has a record with its id and key,
	// but with another value.
	Accepts func(row evidence.Row, recordAt time.Time, hasEqual bool) (accepted, earlier bool)

	// MayLackTombstones, if not nil, reports whether a key may have been deleted by a row that is not among the events.
	// It is called once all events are added.
	MayLackTombstones func() bool
	// IsTenant, if not nil, reports whether a table is a tenant, whose ids and keys have nothing to do with those of
	// any other.
	IsTenant func(table string) bool
}

// Comparison collects events, which say what should be in Kafka, and records, which are what is there. Compare then
// matches them by topic and id. They need not fit in memory, because each becomes an entry in temporary files.
// It is not safe for concurrent use.
type Comparison struct {
	opts     Options
	statuses Statuses // set by Compare
	report   Report

	joined            bool // join has been called
	mayLackTombstones bool // caches Options.MayLackTombstones

	dir      string     // holds the temporary files
	joins    *spill.Set // all events and records, by topic and id
	orders   *spill.Set // the matched records, by aggregate
	payloads payloadFile

	// The files refer to a topic or a table by its index in names.
	names   []string
	index   map[string]int64 // the inverse of names
	tenants []bool           // tenants[i] caches Options.IsTenant(names[i]); it may be shorter than names

	extents      map[string][]extent // the partitions of each topic
	oldestRecord time.Time

	// With Options.OtherRelay, these describe the events that both relays have; see span.
	oldest, newest time.Time
	spans          map[spanKey]span
	starts         map[spanKey]int64 // the new start of each partition that retention shortened during the read

	digester digester
	scratch  entry  // reused for each entry that is written
	key      []byte // reused by joinKey
}

// New returns an empty Comparison. The caller must Close it.
func New(opts Options) (*Comparison, error) {
	dir, err := spill.NewDir(opts.Dir, "outboxd-verify-")
	if err != nil {
		return nil, err
	}
	return &Comparison{
		opts:     opts,
		digester: digester{onlyBytes: opts.OnlyBytes},
		report:   Report{Counts: map[Kind]int64{}, Order: map[string]int64{}, RejectedByStatus: map[evidence.Status]int64{}},
		dir:      dir,
		joins:    spill.NewSet(dir, "id"),
		orders:   spill.NewSet(dir, "key"),
		payloads: newPayloadFile(dir),
		index:    map[string]int64{},
		extents:  map[string][]extent{},
		spans:    map[spanKey]span{},
		starts:   map[spanKey]int64{},
	}, nil
}

// Close removes the temporary files.
func (c *Comparison) Close() {
	c.joins.Close()
	c.orders.Close()
	c.payloads.Close()
	_ = os.RemoveAll(c.dir)
}

// AddEvent adds an event.
func (c *Comparison) AddEvent(e *Event) error {
	if e.Rejection == "" { // a row that cannot be published is not counted as an event
		c.report.Events++
	}
	out := c.newEntry(isEvent, e.Topic, e.ID)
	event := expected{
		key:           keyHash(e.Key),
		at:            micros(e.At),
		stamp:         micros(e.Timestamp),
		hasCommitTime: e.HasCommitTime,
		tombstone:     e.Value == nil,
		tx:            e.Tx,
		position:      e.Position,
		columnTime:    e.ColumnTime,
		hasInstant:    e.HasInstant,
		rejection:     e.Rejection,
		erased:        e.Erased,
		origin: origin{
			table:   c.intern(e.Origin.Table),
			id:      e.Origin.ID,
			created: micros(e.Origin.Created),
			traits:  e.Origin.Traits,
			rank:    e.Origin.Rank,
			inLog:   e.Origin.InLog,

			topicIndex:    c.intern(e.Topic),
			partitionHash: e.PartitionHash,
		},
	}
	event.digest, event.ignored = c.digestOf(e.Key, e.Value)
	if e.NeedsSchema {
		payload, err := c.payloads.add(e.Subject, e.Key, e.Value)
		if err != nil {
			return err
		}
		event.payload = payload
	}
	event.write(out, e.ID)
	return c.joins.Add(c.joinKey(c.intern(e.Topic), e.ID), out.b)
}

// AddRecordAsEvent adds another relay's record as an expected event, ordered by its offset.
func (c *Comparison) AddRecordAsEvent(r *Record) error {
	if r.Replay {
		return nil
	}
	if r.ID == nil {
		c.report.NoID++
		return nil
	}
	return c.AddEvent(&Event{
		Topic:         r.Topic,
		ID:            r.ID,
		Key:           r.Key,
		Value:         r.Value,
		PartitionHash: int64(r.Partition),
		At:            r.At,
		// Events are ordered by their positions. This one imitates a binlog position, so that parsePosition takes each
		// partition for a separate log, ordered by offset.
		Position: fmt.Sprintf("partition%d.0:%d#0", r.Partition, r.Offset),
	})
}

// digestOf returns a digest, which is a lenientDigest if two relays are compared.
func (c *Comparison) digestOf(key, value []byte) (_ digest, ignored int64) {
	if c.opts.OtherRelay {
		return c.digester.lenientDigest(key, value)
	}
	return c.digester.digest(key, value), 0
}

// AddRecord adds a record. A record without an ID is only counted.
func (c *Comparison) AddRecord(r *Record) error {
	c.report.Records++
	if c.oldestRecord.IsZero() || r.At.Before(c.oldestRecord) {
		c.oldestRecord = r.At
	}
	s := c.Describe(r)
	if r.ID == nil {
		c.report.NoID++
		return nil
	}
	return c.AddSighting(r.Topic, r.Partition, r.ID, &s, r.Position)
}

// Describe tells a record's partition about it, as AddRecord does. It is for a record that was added before the last call of
// SetExtents.
func (c *Comparison) Describe(r *Record) Sighting {
	s := c.Sight(r)
	partitions := c.extents[r.Topic]
	for i := range partitions {
		if partitions[i].Partition == r.Partition {
			partitions[i].note(&s)
		}
	}
	return s
}

// Sight returns the Sighting of a record, without adding it.
func (c *Comparison) Sight(r *Record) Sighting {
	s := Glimpse(r)
	s.digest, s.ignored = c.digestOf(r.Key, r.Value)
	return s
}

// Glimpse returns a Sighting that says nothing about a record's value, and so must not be added with an id.
func Glimpse(r *Record) Sighting {
	s := Sighting{
		Offset:        r.Offset,
		At:            micros(r.At),
		Number:        NumberOf(r.ID),
		Replay:        r.Replay,
		hasID:         r.ID != nil,
		hasKey:        r.Key != nil,
		schemaID:      int64(r.SchemaID),
		partitionHash: r.PartitionHash,
	}
	copy(s.key[:], keyHash(r.Key))
	return s
}

// AddSighting adds a record that its Extent describes. Without an id, it only shows that its key has a record.
func (c *Comparison) AddSighting(topic string, partition int32, id []byte, s *Sighting, position string) error {
	kind := int64(isRecord)
	if s.Replay || id == nil {
		kind = isReplay
	}
	key := s.key[:]
	if !s.hasKey {
		key = nil
	}
	out := c.newEntry(kind, topic, id)
	out.int(int64(s.digest)) // readObserved reads these fields
	out.int(s.ignored)
	out.bytes(key)
	out.int(int64(partition))
	out.int(s.Offset)
	out.int(s.At)
	out.string(position)
	out.int(s.schemaID)
	return c.joins.Add(c.joinKey(c.intern(topic), id), out.b)
}

// SetExtents replaces the partition ranges and the topics that do not exist. Call it before adding records, unless
// the ranges describe them.
func (c *Comparison) SetExtents(all []Extent, missing []string) {
	clear(c.extents)
	c.report.OpenTransactions = nil
	for _, e := range all {
		read := extent{Extent: e, rowsSince: micros(c.opts.RowsSince)}
		if e.Sightings != nil {
			for s := range e.Sightings {
				read.note(s)
			}
		}
		read.records = e.Records
		c.extents[e.Topic] = append(c.extents[e.Topic], read)
		if e.Open {
			c.report.OpenTransactions = append(c.report.OpenTransactions, fmt.Sprintf("%s/%d", e.Topic, e.Partition))
		}
	}
	c.report.MissingTopics = missing
}

// ExpireRecords says that retention has deleted a partition's records before start while they were being added. Call it
// before adding the later ones.
//
// Suppose that the records of Monday were added, and those of Tuesday are gone. The partition now counts as beginning
// on Wednesday, so that Tuesday's events have expired rather than gone missing. Monday's still match their records.
func (c *Comparison) ExpireRecords(topic string, partition int32, start int64) {
	c.starts[spanKey{recordSide, c.intern(topic), int64(partition)}] = start
	for i, e := range c.extents[topic] {
		if e.Partition == partition {
			e.Start = start
			e.Partial = false
			c.extents[topic][i] = extent{Extent: e.Extent}
		}
	}
}

// progress returns the function that reports the progress of a step, or nil.
func (c *Comparison) progress(step string) spill.Progress {
	if c.opts.Progress == nil || step == "" {
		return nil
	}
	return func(done, total int64) { c.opts.Progress(step, done, total) }
}

// join calls visit for each group, in no particular order. It reports its progress as step, unless that is "".
func (c *Comparison) join(step string, visit func(*group) error) error {
	first := !c.joined
	c.joined = true
	defer c.noteMovedKeys()
	c.mayLackTombstones = c.opts.MayLackTombstones != nil && c.opts.MayLackTombstones()
	return c.joins.EachShard(c.progress(step), func(each spill.Entries) error {
		groups, err := c.readGroups(each)
		if err != nil {
			return err
		}
		for _, g := range groups {
			if err := c.matchSchemas(g); err != nil {
				return err
			}
			c.matchByKey(g)
			g.noteCommits()
			c.report.BytesDiffer = c.report.BytesDiffer || (c.opts.OnlyBytes && (c.report.Earlier > 0 || g.hasOtherValue()))
			if first {
				c.noteRows(g)
			}
			if err := visit(g); err != nil {
				return err
			}
		}
		return nil
	})
}

// matchByKey gives an event's digest to the records that Options.Accepts takes for its own, as matchSchemas does.
func (c *Comparison) matchByKey(g *group) {
	if c.opts.Accepts == nil {
		return
	}
	for i := range g.records {
		record := &g.records[i]
		if slices.ContainsFunc(g.events, func(e expected) bool { return e.equals(*record) }) {
			continue
		}
		for j := range g.events {
			event := &g.events[j]
			if event.isRejected() || !event.sameKey(*record) {
				continue
			}
			hasEqual := slices.ContainsFunc(g.records, event.equals)
			accepted, earlier := c.opts.Accepts(c.originOf(&event.origin), time.UnixMicro(record.at), hasEqual)
			if !accepted {
				continue
			}
			if earlier && !hasEqual && !slices.ContainsFunc(g.replays, event.equals) {
				c.report.Earlier++
			}
			record.digest, record.whySchemaUnusable = event.digest, ""
			break
		}
	}
}

// OldestRecord returns the earliest timestamp of the records that were added, or zero.
func (c *Comparison) OldestRecord() time.Time { return c.oldestRecord }

// readGroups returns the groups of one shard, by their joinKey.
func (c *Comparison) readGroups(each spill.Entries) (map[string]*group, error) {
	groups := map[string]*group{}
	err := each(func(b []byte) error {
		e := entry{b}
		kind := e.readInt()
		topic := e.readInt()
		id := e.readBytes()

		key := c.joinKey(topic, id)
		g := groups[string(key)]
		if g == nil {
			g = &group{topic: topic, id: id}
			groups[string(key)] = g
		}
		g.add(kind, &e)
		return nil
	})
	return groups, err
}

// newEntry begins an entry with its type, topic and id. The result is valid until the next call.
func (c *Comparison) newEntry(kind int64, topic string, id []byte) *entry {
	e := &c.scratch
	e.b = e.b[:0]
	e.int(kind)
	e.int(c.intern(topic))
	e.bytes(id)
	return e
}

// intern returns the number that represents a topic or table in the temporary files.
func (c *Comparison) intern(name string) int64 {
	n, ok := c.index[name]
	if !ok {
		n = int64(len(c.names))
		c.index[name] = n
		c.names = append(c.names, name)
	}
	return n
}

// joinKey identifies an event. The result is valid until the next call.
func (c *Comparison) joinKey(topic int64, id []byte) []byte {
	c.key = append(binary.AppendVarint(c.key[:0], topic), id...)
	return c.key
}

// isTenant is Options.IsTenant for an index into c.names. It caches the answers.
func (c *Comparison) isTenant(table int64) bool {
	if c.opts.IsTenant == nil {
		return false
	}
	for int(table) >= len(c.tenants) {
		c.tenants = append(c.tenants, c.opts.IsTenant(c.names[len(c.tenants)]))
	}
	return c.tenants[table]
}

// ownerOf returns a value that, together with a key, identifies an aggregate. The same key in two tenants means two
// aggregates. All other tables share their aggregates, and get noTable.
func (c *Comparison) ownerOf(table int64) int64 {
	if c.isTenant(table) {
		return table
	}
	return noTable
}

func (c *Comparison) addFinding(e Finding) error {
	c.report.Counts[e.Kind]++
	if c.opts.OnFinding == nil {
		return nil
	}
	return c.opts.OnFinding(e)
}

const keyHashSize = 12

// keyHash returns the hash that represents key in the temporary files.
func keyHash(key []byte) []byte {
	if key == nil {
		return nil
	}
	h := sha256.Sum256(key)
	return h[:keyHashSize]
}

// Durations, in the unit of micros.
const (
	millisecond = int64(time.Millisecond / time.Microsecond)
	second      = int64(time.Second / time.Microsecond)
)

// micros returns t in Unix microseconds, or 0 for the zero time.
func micros(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMicro()
}

func numericID(id []byte) (int64, bool) {
	n, err := strconv.ParseInt(string(id), 10, 64)
	return n, err == nil
}

// printable returns id as text, or in hex if it is not printable.
func printable(id []byte) string {
	isControl := func(r rune) bool { return r < ' ' || r == 0x7f }
	if utf8.Valid(id) && !bytes.ContainsFunc(id, isControl) {
		return string(id)
	}
	return "0x" + hex.EncodeToString(id)
}
