package verify

import (
	"bytes"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Absence is a row that has no record.
type Absence struct {
	Origin
	Kind Kind // Missing, Compacted, Expired or Undecided
}

// GapOptions configures FindGap.
type GapOptions struct {
	// SavedAt is the time of the last checkpoint. A row that was created later cannot have expired or been compacted.
	SavedAt time.Time
	// ReusedIDs means that a record with a row's id and key, but another value, is a different event. Otherwise the row
	// was updated after its delivery.
	ReusedIDs bool
	// PreferTable reports a row that is in both the table and the log as a row of the table.
	PreferTable bool
	// Tied means that some rows of a table have equal ranks. Otherwise no memory is spent on finding them.
	Tied bool
	// Delivered is called for each row that has a record, and then Absent for each other row.
	// Absent returns true if the row is going to be published.
	Delivered func(Origin) error
	Absent    func(Absence) (publish bool, err error)
}

// Examples counts rows and keeps one of them.
type Examples struct {
	Count int64  `json:"count"`
	Topic string `json:"topic,omitempty"`
	ID    string `json:"id,omitempty"`
}

func (e *Examples) add(topic string, id []byte) {
	if e.Count++; e.Count == 1 {
		e.Topic, e.ID = topic, printable(id)
	}
}

// Gap is what FindGap learns in addition to the state of each row.
type Gap struct {
	// Overtaken are the rows to publish for which Kafka holds a later event of the same key.
	Overtaken Examples
	// Ambiguous are the rows to publish whose order relative to another such row of the same key is unknown.
	Ambiguous Examples
	// Reused are the rows that GapOptions.ReusedIDs applies to.
	Reused Examples
	// Extra are the records without a row, and NewestExtra is the latest of their timestamps.
	Extra       Examples
	NewestExtra time.Time
}

// FindGap classifies each row as delivered or absent. It is an alternative to Compare, and may be repeated. A row may
// have been added from both the table and the log; it is then reported once, by default as a row of the log.
func (c *Comparison) FindGap(o GapOptions) (Gap, error) {
	c.progress = Progress{Lost: true, SavedAt: o.SavedAt}
	f := gapFinder{Comparison: c, GapOptions: o, byKey: newSpill(c.dir, "gap")}
	defer f.byKey.close()
	err := c.join(f.matchGroup)
	if err == nil && f.absent > 0 {
		err = f.byKey.eachShard(f.classifyShard)
	}
	return f.gap, err
}

// gapFinder first matches rows and records by id. It then regroups both by key, to relate each absent row to the
// records of its aggregate.
type gapFinder struct {
	*Comparison
	GapOptions
	byKey  *spill
	absent int64
	gap    Gap
}

// A candidate is one row of a group, with the records that it may have produced.
type candidate struct {
	*expected
	digests   [][]byte // two if the row was updated since it was logged
	delivered bool
}

// candidatesOf merges the table's and the log's version of each row.
func (f *gapFinder) candidatesOf(g *group) []candidate {
	var rows []candidate
	for _, inLog := range []bool{!f.PreferTable, f.PreferTable} {
		for i := range g.events {
			e := &g.events[i]
			if e.inLog != inLog {
				continue
			}
			same := slices.IndexFunc(rows, func(r candidate) bool { return r.inLog != inLog && r.table == e.table && len(r.digests) == 1 })
			if same >= 0 {
				rows[same].digests = append(rows[same].digests, e.digest)
			} else {
				rows = append(rows, candidate{expected: e, digests: [][]byte{e.digest}})
			}
		}
	}
	return rows
}

func (r *candidate) produced(f observed) bool {
	return slices.ContainsFunc(r.digests, func(d []byte) bool { return bytes.Equal(d, f.digest) })
}

func (f *gapFinder) matchGroup(g *group) error {
	rows, topic := f.candidatesOf(g), f.names[g.topic]
	extra := slices.DeleteFunc(slices.Clone(g.records), func(x observed) bool {
		return slices.ContainsFunc(rows, func(r candidate) bool { return r.produced(x) })
	})
	for i := range rows {
		r := &rows[i]
		sameKey := func(x observed) bool { return bytes.Equal(x.key, r.key) }
		switch r.delivered = slices.ContainsFunc(g.records, r.produced) || slices.ContainsFunc(g.replays, r.produced); {
		case r.delivered || !slices.ContainsFunc(extra, sameKey):
		case f.ReusedIDs, r.inLog, !f.SavedAt.IsZero() && r.created > f.SavedAt.UnixMicro(): // an update does not explain it
			f.gap.Reused.add(topic, g.id)
		default:
			r.delivered, extra = true, slices.DeleteFunc(extra, sameKey)
		}
		if slices.ContainsFunc(rows[:i], func(o candidate) bool { return o.table == r.table && o.delivered != r.delivered }) {
			return fault.Config(fault.CodeTableUnusable, "Nothing was changed. Set OUTBOXD_COLUMN_ID to a unique column, or use `outboxd checkpoint set`.", nil,
				"several rows of %s have the id %q, and only some of them are in Kafka", f.names[r.table], printable(g.id))
		}
		if err := f.addRow(g, r); err != nil {
			return err
		}
	}
	for i := range extra {
		x := &extra[i]
		f.gap.Extra.add(topic, g.id)
		if at := time.UnixMicro(x.at); at.After(f.gap.NewestExtra) {
			f.gap.NewestExtra = at
		}
		if err := f.addRecord(g, x.key, x.at, origin{table: noTable}); err != nil {
			return err
		}
	}
	return nil
}

const noTable = -1

func (f *gapFinder) addRow(g *group, r *candidate) error {
	if r.delivered {
		if err := f.Delivered(f.originOf(&r.origin)); err != nil {
			return err
		}
		return f.addRecord(g, r.key, r.at, r.origin)
	}
	f.absent++
	e := f.newEntry(isEvent, f.names[g.topic], g.id)
	r.write(e)
	if len(r.key) == 0 {
		return f.byKey.add(g.id, e.b)
	}
	return f.byKey.add(r.key, e.b)
}

// addRecord writes an entry like addSuccessor's, followed by the rank of the record's row.
func (f *gapFinder) addRecord(g *group, key []byte, at int64, o origin) error {
	if len(key) == 0 {
		return nil
	}
	e := f.newEntry(isSuccessor, f.names[g.topic], g.id)
	e.bytes(key)
	e.int(at)
	e.int(o.table)
	e.int(o.rank)
	e.bool(o.inLog)
	return f.byKey.add(key, e.b)
}

// A series is the events of one key that are ranked together: those of one table, or those of the log.
type series struct {
	topicKey
	table int64
}

const logSeries = -2

func seriesOf(key topicKey, table int64, inLog bool) series {
	if inLog {
		return series{key, logSeries}
	}
	return series{key, table}
}

// lastRanks returns the highest delivered rank of each series. Records without a row are ranked by their numeric id.
func lastRanks(each entries) (map[series]int64, error) {
	last := map[series]int64{}
	err := each(func(b []byte) error {
		r := entry{b}
		kind, topic, id := r.readInt(), r.readInt(), r.readBytes()
		if kind != isSuccessor {
			return nil
		}
		key, _ := topicKey{topic, string(r.readBytes())}, r.readInt()
		table, rank, ranked := r.readInt(), r.readInt(), true
		if table == noTable {
			rank, ranked = numericID(id)
		}
		s := seriesOf(key, table, r.readInt() == 1)
		if highest, ok := last[s]; ranked && (!ok || rank > highest) {
			last[s] = rank
		}
		return nil
	})
	return last, err
}

func (f *gapFinder) classifyShard(each entries) error {
	byKey, err := readSuccessors(each)
	if err != nil {
		return err
	}
	last, err := lastRanks(each)
	if err != nil {
		return err
	}
	type rankedRow struct {
		series
		rank int64
	}
	published := map[rankedRow]bool{}
	return each(func(b []byte) error {
		r := entry{b}
		if r.readInt() != isEvent {
			return nil
		}
		a := absentEvent{topic: r.readInt(), id: r.readBytes(), expected: readExpected(&r)}
		key := topicKey{a.topic, string(a.key)}
		overtaken := f.overtaken(&a, key, last)
		publish, err := f.Absent(Absence{f.originOf(&a.origin), f.kindOf(&a, byKey[key], overtaken)})
		if !publish || len(a.key) == 0 {
			return err
		}
		if overtaken {
			f.gap.Overtaken.add(f.names[a.topic], a.id)
		}
		if row := (rankedRow{series{key, a.table}, a.rank}); !a.inLog && f.Tied {
			if published[row] {
				f.gap.Ambiguous.add(f.names[a.topic], a.id)
			}
			published[row] = true
		}
		return err
	})
}

// overtaken reports whether Kafka holds a later event of the row's key. The log follows all other rows.
func (f *gapFinder) overtaken(a *absentEvent, key topicKey, last map[series]int64) bool {
	rank, delivered := last[series{key, logSeries}]
	if a.inLog || delivered {
		return delivered && (!a.inLog || rank > a.rank)
	}
	if rank, delivered = last[series{key, a.table}]; delivered && rank > a.rank {
		return true
	}
	id, numeric := numericID(a.id)
	rank, delivered = last[series{key, noTable}]
	return numeric && delivered && rank > id && !f.ReusedIDs
}

func (f *gapFinder) kindOf(a *absentEvent, s successors, overtaken bool) Kind {
	all := f.extents[f.names[a.topic]]
	compacting := len(all) > 0 && all[0].Cleanup == Compacting && a.mayBeRemoved(all)
	switch {
	case a.inLog && overtaken && compacting:
		return Compacted
	case a.inLog:
		return Missing
	}
	switch kind, detail := f.explain(a, s); {
	case kind != Missing || f.progress.afterCheckpoint(a):
		return kind
	case detail != "": // its topic, or the start of its partition, was deleted before the retention period ended
		return Undecided
	case compacting && !s.records.any && s.absentTombstones.covers(a) != no: // compaction eventually removes such a key
		return Undecided
	}
	return Missing
}
