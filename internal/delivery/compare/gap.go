package compare

import (
	"bytes"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Absence is a row that has no record, or whose record an unfinished resend of earlier events has superseded.
type Absence struct {
	Origin
	Kind Kind // Missing, Compacted, Expired or Undecided
	// Earliest and Latest bound the true creation time, which may be stored in a local time zone. They are zero if it is unknown.
	Earliest, Latest time.Time
	// PredatesTopic means that the topic has no record as old as the row, as after a move to another cluster.
	PredatesTopic bool
}

// GapOptions configures FindGap.
type GapOptions struct {
	// SavedAt is the time of the last checkpoint. A row that was created later cannot have expired or been compacted.
	SavedAt time.Time
	// ReusedIDs means that a record with a row's id and key, but another value, is a different event. Otherwise the row
	// was updated after its delivery.
	ReusedIDs bool
	// SharedIDs means that several tables may have equal ids in one topic.
	SharedIDs bool
	// Overrun means that the connector may have published beyond the gap. A record then counts as later than a row unless
	// it is known to be earlier.
	Overrun bool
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
	var err error
	if f.superseded, err = f.findSuperseded(); err == nil {
		err = c.join(f.matchGroup)
	}
	if err == nil && f.absent > 0 {
		if f.ahead, f.behind = f.zone.offsets(); !o.SavedAt.IsZero() {
			c.progress.SavedAt = o.SavedAt.Add(f.ahead) // on the rows' clock
		}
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

	superseded map[topicID]bool // these count as missing although they have a record

	zone          zoneEstimate
	ahead, behind time.Duration // of the creation times, relative to UTC
}

// zoneEstimate finds the offset of a creation time column from UTC. A record's timestamp is no earlier than its row's
// true creation time, and for some record it is only slightly later.
type zoneEstimate struct {
	leastDelay time.Duration
	any        bool
}

// The offsets of time zones.
const (
	maxEast  = 14 * time.Hour
	maxWest  = 12 * time.Hour
	zoneStep = 15 * time.Minute
)

func (z *zoneEstimate) observe(created, recorded int64) {
	delay := time.Duration(recorded-created) * time.Microsecond
	if created != 0 && delay >= -maxEast-zoneStep && delay < maxWest+zoneStep && (!z.any || delay < z.leastDelay) {
		z.leastDelay, z.any = delay, true
	}
}

func (z *zoneEstimate) offsets() (ahead, behind time.Duration) {
	if z.leastDelay < -zoneStep/2 {
		return -z.leastDelay.Round(zoneStep), 0
	}
	return max(0, -z.leastDelay), max(0, z.leastDelay.Round(zoneStep))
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
		case r.delivered:
			if len(g.records) > 0 && !r.inLog {
				f.zone.observe(r.created, g.records[0].at)
			}
		case f.ReusedIDs, r.inLog, !f.SavedAt.IsZero() && r.created > f.SavedAt.UnixMicro(): // an update does not explain a difference
			if slices.ContainsFunc(extra, sameKey) || len(extra) > 0 && (f.ReusedIDs || !f.SharedIDs) {
				f.gap.Reused.add(topic, g.id)
			}
		case slices.ContainsFunc(extra, sameKey):
			r.delivered, extra = true, slices.DeleteFunc(extra, sameKey)
		}
		if slices.ContainsFunc(rows[:i], func(o candidate) bool { return o.table == r.table && o.delivered != r.delivered }) {
			return fault.Config(fault.CodeTableUnusable, "Nothing was changed. Set OUTBOXD_COLUMN_ID to a unique column, or use `outboxd checkpoint set`.", nil,
				"several rows of %s have the id %q, and only some of them are in Kafka", f.names[r.table], printable(g.id))
		}
		if len(rows) == 1 && f.superseded[topicID{g.topic, string(g.id)}] {
			r.delivered = false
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

// Pseudo-tables of a series.
const (
	logSeries    = -2
	recordSeries = -3 // the records without a row, ranked by time
)

func seriesOf(key topicKey, table int64, inLog bool) series {
	if inLog {
		return series{key, logSeries}
	}
	return series{key, table}
}

// lastRanks returns the highest delivered rank of each series. Records without a row are ranked by their numeric id.
func lastRanks(each entries) (map[series]int64, error) {
	last := map[series]int64{}
	raise := func(s series, rank int64) {
		if highest, ok := last[s]; !ok || rank > highest {
			last[s] = rank
		}
	}
	err := each(func(b []byte) error {
		r := entry{b}
		kind, topic, id := r.readInt(), r.readInt(), r.readBytes()
		if kind != isSuccessor {
			return nil
		}
		key, at := topicKey{topic, string(r.readBytes())}, r.readInt()
		table, rank, ranked := r.readInt(), r.readInt(), true
		if table == noTable {
			raise(series{key, recordSeries}, at)
			rank, ranked = numericID(id)
		}
		if ranked {
			raise(seriesOf(key, table, r.readInt() == 1), rank)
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
		row := f.absenceOf(&a)
		overtaken := f.overtaken(&a, row.Earliest, key, last)
		row.Kind = f.kindOf(&a, byKey[key], overtaken)
		publish, err := f.Absent(row)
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

// absenceOf returns a row without its Kind. It also corrects the times of a that are compared with other clocks.
func (f *gapFinder) absenceOf(a *absentEvent) Absence {
	row := Absence{Origin: f.originOf(&a.origin)}
	if a.inLog || a.created == 0 {
		return row
	}
	row.Earliest, row.Latest = row.Created.Add(-f.ahead), row.Created.Add(f.behind)
	if a.stamp != 0 {
		a.stamp = min(a.stamp, row.Earliest.UnixMicro())
	}
	var topic retained
	for _, e := range f.extents[f.names[a.topic]] {
		topic.add(e.retained)
	}
	row.PredatesTopic = !topic.any || row.Earliest.Before(topic.oldest)
	return row
}

// overtaken reports whether Kafka holds a later event of the row's key. The log follows all other rows.
func (f *gapFinder) overtaken(a *absentEvent, created time.Time, key topicKey, last map[series]int64) bool {
	rank, delivered := last[series{key, logSeries}]
	if a.inLog || delivered {
		return delivered && (!a.inLog || rank > a.rank)
	}
	if rank, delivered = last[series{key, a.table}]; delivered && (rank > a.rank || rank == a.rank && f.Overrun) {
		return true
	}
	id, numeric := numericID(a.id)
	if rank, delivered = last[series{key, noTable}]; numeric && delivered {
		return rank > id && !f.ReusedIDs
	}
	at, delivered := last[series{key, recordSeries}]
	return delivered && f.Overrun && at >= micros(created)
}

func (f *gapFinder) kindOf(a *absentEvent, s successors, overtaken bool) Kind {
	all := f.extents[f.names[a.topic]]
	compacting := len(all) > 0 && all[0].Cleanup == Compacting && a.mayBeRemoved(all)
	switch {
	case f.superseded[topicID{a.topic, string(a.id)}]:
		return Missing
	case overtaken && compacting && (a.inLog || s.records.covers(a) == yes):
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
