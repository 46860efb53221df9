package collect

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/database"
)

// A Reach says how far FindRecords has looked. Each includes those before it.
type Reach int

// The reaches.
const (
	NearTimes    Reach = iota // within NarrowMargin of the rows' own times
	NearEstimate              // where the tally suggests, and at the head of each partition that retention has shortened
	Widely                    // within WideMargin of the rows' times, and further around the tally's suggestion
	AllCommits                // at all the times at which the tally allows that the rows were committed
	Everywhere
)

// These numbers are choices that trade requests against records. A record within a margin is found at that reach. One
// beyond it is found at a later reach, after more has been read.
const (
	// smallTopics is the number of offsets, of all topics together, up to which they are simply read. Above it, the
	// records that a search spares outweigh its own cost: two requests for each period, and a comparison after each reach.
	smallTopics = 20_000

	// NarrowMargin is how far from its row's time a record is looked for at first. It allows for an ordinary transaction.
	NarrowMargin = 5 * time.Second
	// WideMargin is the same for a second attempt. It allows for a long transaction, or a clock that is wrong.
	WideMargin = 5 * time.Minute

	// The tally's estimate assumes that rows are spread evenly over their ids and over the partitions. These fractions
	// of the estimate's period are added to both its ends, at NearEstimate and at Widely. For a snapshot of a million
	// rows, that is 2,000 and 30,000 records at each end.
	narrowShare = 0.002
	wideShare   = 0.03

	// offsetMargin is added to both ends of each range of offsets, because concurrent transactions and resends put a
	// record among somewhat older or newer ones. Every range costs that many more records at each end.
	offsetMargin = 200
)

// A Search directs FindRecords.
type Search struct {
	// Audit has the rows, and the tally that suggests when they were published.
	Audit *evidence.Audit
	// Newest, unless it is zero, makes the first reach include every record from that time on.
	Newest time.Time
	// NeedsRecord is asked after each reach about each row that still has no record. It reports whether to look further.
	NeedsRecord func(compare.Absence, Reach) bool
	// GivesUp, if not nil, is asked before a search of large topics goes Everywhere. True ends the search there.
	GivesUp func() bool
}

// FindRecords is AddRecords for rows that are a small part of a table. It reads where their records are most likely, and
// widens the search only while some row needs its record.
//
// Say that a topic has a week of records, and that the rows are those from Tuesday, 10:00 to 11:00:
//
//   - If they were published from the log, their records have those times. NearTimes finds them all.
//   - If a snapshot published them on Friday, their records have Friday's time, like all others of the snapshot. The
//     tally knows that the rows are those from 30% to 31% of the snapshot, so NearEstimate reads that share of it.
//   - If retention has deleted their records, NearEstimate also shows that the topic now begins with later rows.
//   - If one record is lost, no reach finds it, and the search goes Everywhere.
//
// A wrong guess therefore costs time, but never makes a record look lost. Purging and marking have a search of their
// own; package lookup says why.
func (c *Collector) FindRecords(ctx context.Context, comparison *compare.Comparison, options Search) error {
	extents, missing, err := c.topics.Extents(ctx, c.Topics(), time.Time{})
	if err != nil {
		return err
	}
	var offsets int64
	for _, e := range extents {
		offsets += e.Records()
	}
	if offsets <= smallTopics || len(missing) > 0 {
		return c.AddRecords(ctx, extents, missing, comparison)
	}

	s := &search{
		Collector:  c,
		Search:     options,
		comparison: comparison,
		extents:    extents,
		partitions: map[kafkaconn.PartitionID]*partitionSearch{},
		offsets:    map[int64]map[kafkaconn.PartitionID]int64{},
	}
	if done, err := s.widen(ctx); done || err != nil {
		return err
	}
	if s.GivesUp != nil && s.GivesUp() {
		return nil
	}
	return s.addRest(ctx)
}

// search is one call of FindRecords. At each reach it selects some offsets, and adds the records there to the comparison.
type search struct {
	*Collector
	Search
	comparison *compare.Comparison
	extents    []kafkaconn.Extent // the whole partitions, as they were when the search began
	partitions map[kafkaconn.PartitionID]*partitionSearch
	offsets    map[int64]map[kafkaconn.PartitionID]int64 // caches OffsetsAt, by Unix milliseconds
}

type partitionSearch struct {
	kafkaconn.Extent
	selected database.KeyRangeSet // the offsets of all reaches so far
	added    []database.KeyRange  // those of them whose records the comparison has
}

// widen goes through the reaches before Everywhere. done means that no row needs its record any more.
func (s *search) widen(ctx context.Context) (done bool, _ error) {
	extents := s.withCleanup(ctx, s.extents)
	for i, e := range s.extents {
		s.partitions[e.PartitionID()] = &partitionSearch{Extent: e}
		extents[i].Scattered = true // so the comparison knows that an absent record may only be unread
	}
	s.comparison.SetExtents(extents, nil)

	var shares []evidence.Share // the tally's estimates for the rows that need their records
	for reach := NearTimes; reach < Everywhere; reach++ {
		if err := s.selectReach(ctx, reach, shares); err != nil {
			return false, err
		}
		if err := s.addSelected(ctx); err != nil {
			return false, err
		}

		locator := s.Audit.NewLocator()
		done = true
		err := s.comparison.EachAbsent(func(row compare.Absence) {
			if s.NeedsRecord(row, reach) {
				done = false
				locator.Add(row.Row)
			}
		})
		if done || err != nil {
			return done, err
		}
		var knowsAll bool
		shares, knowsAll = locator.Shares()
		if !knowsAll { // the tally has no estimate for some row, so only Everywhere can help
			break
		}
	}
	return false, nil
}

func (s *search) selectReach(ctx context.Context, reach Reach, shares []evidence.Share) error {
	switch reach {
	case NearTimes:
		if !s.Newest.IsZero() {
			end := time.Now().Add(time.Hour) // the database's clock may be ahead; if by more, a later reach finds the record
			if err := s.selectPeriod(ctx, s.Newest.Add(-NarrowMargin), end); err != nil {
				return err
			}
		}
		return s.selectRowTimes(ctx, NarrowMargin)
	case NearEstimate:
		for _, p := range s.partitions {
			if p.Start > 0 { // its first records show whether retention explains an absence
				p.selectOffsets(p.Start, p.Start+1)
			}
		}
		return s.selectShares(ctx, shares, narrowShare)
	case Widely:
		if err := s.selectRowTimes(ctx, WideMargin); err != nil {
			return err
		}
		return s.selectShares(ctx, shares, wideShare)
	default: // AllCommits
		return s.selectShares(ctx, shares, 1) // their whole periods
	}
}

func (s *search) selectRowTimes(ctx context.Context, margin time.Duration) error {
	// Each period costs two requests, so those that are less than WideMargin apart are joined. They are in Unix seconds.
	var periods []database.KeyRange
	for _, r := range s.times.Ranges() {
		if n := len(periods); n > 0 && r.First-periods[n-1].Last < int64(WideMargin.Seconds()) {
			periods[n-1].Last = r.Last
		} else {
			periods = append(periods, r)
		}
	}
	for _, r := range periods {
		since := time.Unix(r.First, 0).Add(-margin)
		until := time.Unix(r.Last+1, 0).Add(margin)
		if !s.Newest.IsZero() && since.After(s.Newest) { // this period and the later ones are selected already
			break
		}
		if err := s.selectPeriod(ctx, since, until); err != nil {
			return err
		}
	}
	return nil
}

func (s *search) selectPeriod(ctx context.Context, since, until time.Time) error {
	from, to, err := s.offsetsBetween(ctx, since, until)
	if err != nil {
		return err
	}
	for id, p := range s.partitions {
		p.selectOffsets(from[id], to[id])
	}
	return nil
}

// selectShares selects the records where the tally expects some rows. margin is a fraction of a share's period.
//
// Say that the rows are those from 0.30 to 0.31 of all that were committed in a period, and that a partition has the
// offsets 1000 to 11,000 for that period. With a margin of 0.03, the offsets from 3700 to 4400 are selected.
func (s *search) selectShares(ctx context.Context, shares []evidence.Share, margin float64) error {
	for _, share := range shares {
		// A share's period excludes its beginning and includes its end. Kafka's timestamps are whole milliseconds.
		from, to, err := s.offsetsBetween(ctx, share.Since.Add(time.Millisecond), share.Until.Add(time.Millisecond))
		if err != nil {
			return err
		}
		low, high := max(0, share.From-margin), min(1, share.To+margin)
		for id, p := range s.partitions {
			first, end := from[id], to[id]
			if end == p.Start { // retention has deleted the whole period
				continue
			}
			// The fractions also count the records that retention has deleted. A table's first period has usually begun
			// with the topic, at offset 0.
			if first == p.Start && share.Since.IsZero() {
				first = 0
			}
			size := float64(end - first)
			p.selectOffsets(first+int64(size*low), first+int64(math.Ceil(size*high)))
		}
	}
	return nil
}

func (s *search) offsetsBetween(ctx context.Context, since, until time.Time) (from, to map[kafkaconn.PartitionID]int64, err error) {
	for _, at := range []time.Time{since, until} {
		if s.offsets[at.UnixMilli()] != nil {
			continue
		}
		s.offsets[at.UnixMilli()], err = OffsetsAt(ctx, s.topics, s.Topics(), at)
		if err != nil {
			return nil, nil, err
		}
	}
	return s.offsets[since.UnixMilli()], s.offsets[until.UnixMilli()], nil
}

// selectOffsets selects the offsets from one to before another, with offsetMargin.
//
// A partition's head is its first compare.HeadOffsets. The comparison learns from it how far back retention reaches, and
// needs it in order. So the head is selected as a whole or not at all.
func (p *partitionSearch) selectOffsets(from, to int64) {
	from, to = from-offsetMargin, to+offsetMargin
	if to <= p.Start {
		return
	}
	if headEnd := p.Start + compare.HeadOffsets; from < headEnd {
		from, to = p.Start, max(to, headEnd)
	}
	if to = min(to, p.Stable); from < to {
		p.selected.AddRange(from, to-1)
	}
}

// addSelected adds the selected records that the comparison lacks. No record may be added twice, because it would look
// like a duplicate.
func (s *search) addSelected(ctx context.Context) error {
	// A fetch also returns the rest of a batch, which must be told from the records of the next range. So the first read
	// has the first new range of each partition, the second read has the second, and so on.
	var reads []map[kafkaconn.PartitionID]database.KeyRange
	for id, p := range s.partitions {
		selected := slices.Clone(p.selected.Ranges())
		for i, r := range without(selected, p.added) {
			if i == len(reads) {
				reads = append(reads, map[kafkaconn.PartitionID]database.KeyRange{})
			}
			reads[i][id] = r
		}
		p.added = selected
	}

	for _, ranges := range reads {
		var extents []kafkaconn.Extent
		for _, e := range s.extents {
			if r, ok := ranges[e.PartitionID()]; ok {
				extents = append(extents, e.From(r.First).Until(r.Last+1))
			}
		}
		err := s.read(ctx, extents, s.comparison, func(r *kafkaconn.Record) error {
			if r.Offset > ranges[r.PartitionID()].Last {
				return nil
			}
			return s.comparison.AddRecord(s.ParseRecord(r))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// addRest is the reach Everywhere. To explain an absence, the comparison must see each partition from beginning to end.
// So the records that it has already are read again, but passed to Describe, so that they do not count twice.
func (s *search) addRest(ctx context.Context) error {
	s.comparison.SetExtents(s.withCleanup(ctx, s.extents), nil)
	return s.read(ctx, s.extents, s.comparison, func(r *kafkaconn.Record) error {
		hasRecord := func(added database.KeyRange) bool { return added.First <= r.Offset && r.Offset <= added.Last }
		if slices.ContainsFunc(s.partitions[r.PartitionID()].added, hasRecord) {
			s.comparison.Describe(s.ParseRecord(r))
			return nil
		}
		return s.comparison.AddRecord(s.ParseRecord(r))
	})
}

// without returns the offsets of all that are not in some: 1–9 without 4–5 is 1–3 and 6–9. Both are in order, and each
// range of some is within one of all.
func without(all, some []database.KeyRange) (rest []database.KeyRange) {
	for _, r := range all {
		for ; len(some) > 0 && some[0].Last <= r.Last; some = some[1:] {
			if r.First < some[0].First {
				rest = append(rest, database.KeyRange{First: r.First, Last: some[0].First - 1})
			}
			r.First = some[0].Last + 1
		}
		if r.First <= r.Last {
			rest = append(rest, r)
		}
	}
	return rest
}
