package collect

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/evidence"
)

// A Reach says how far FindRecords has looked. Each includes those before it.
type Reach int

// The reaches.
const (
	NearTimes    Reach = iota // at the rows' own times
	NearEstimate              // where the tally suggests, and at the beginning of each partition
	Widely                    // the same with wider margins
	AllCommits                // at all the times at which the tally allows that the rows were committed
	Everywhere
)

const (
	// smallTopics is the number of offsets up to which reading all is as cheap as a search.
	smallTopics = 20_000

	// NarrowMargin and WideMargin are how far from the rows' times the successive searches look.
	NarrowMargin = 5 * time.Second
	WideMargin   = 5 * time.Minute
	// offsetMargin is added to both ends of each range of offsets, for concurrent transactions and resends.
	offsetMargin = 200
)

// A Search directs FindRecords.
type Search struct {
	Audit *evidence.Audit // has the rows
	// Newest, unless it is zero, is a time from which all records are read.
	Newest time.Time
	// NeedsRecord reports whether to look further for a row's record.
	NeedsRecord func(compare.Absence, Reach) bool
	// GivesUp, if not nil, is asked before the search goes Everywhere.
	GivesUp func() bool
}

// FindRecords is AddRecords for rows that are a small part of a table. It reads the records near their times, and widens
// the search only while some row needs its record. It returns how far it has looked. Where it looks affects only its
// cost, because it ends Everywhere.
func (c *Collector) FindRecords(ctx context.Context, comparison *compare.Comparison, o Search) (Reach, error) {
	extents, missing, err := c.topics.Extents(ctx, c.Topics(), time.Time{})
	if err != nil {
		return Everywhere, err
	}
	s := &search{
		Collector: c, Search: o, comparison: comparison, extents: extents,
		partitions: map[kafkaconn.PartitionID]*partitionSearch{}, offsets: map[int64]map[kafkaconn.PartitionID]int64{},
	}
	var offsets int64
	for _, e := range extents {
		offsets += e.Records()
	}
	if offsets > smallTopics && len(missing) == 0 {
		if reach, ended, err := s.searchRanges(ctx); ended || err != nil {
			return reach, err
		}
		if o.GivesUp != nil && o.GivesUp() {
			return AllCommits, nil
		}
	}

	comparison.SetExtents(c.withCleanup(ctx, extents), missing)
	return Everywhere, c.read(ctx, extents, comparison, func(r *kafkaconn.Record) error {
		if p := s.partitions[r.PartitionID()]; p != nil && contains(p.added, r.Offset) {
			comparison.Describe(c.ParseRecord(r))
			return nil
		}
		return comparison.AddRecord(c.ParseRecord(r))
	})
}

// search is one call of FindRecords.
type search struct {
	*Collector
	Search
	comparison *compare.Comparison
	extents    []kafkaconn.Extent
	partitions map[kafkaconn.PartitionID]*partitionSearch
	offsets    map[int64]map[kafkaconn.PartitionID]int64 // caches offsetsAt, by Unix milliseconds
}

type partitionSearch struct {
	kafkaconn.Extent
	wanted keyrange.Set     // offsets
	added  []keyrange.Range // those of them that the comparison has
}

func contains(ranges []keyrange.Range, offset int64) bool {
	return slices.ContainsFunc(ranges, func(r keyrange.Range) bool { return r.First <= offset && offset <= r.Last })
}

// searchRanges takes the steps before Everywhere. ended means that no row needs its record any more.
func (s *search) searchRanges(ctx context.Context) (reach Reach, ended bool, err error) {
	described := s.withCleanup(ctx, s.extents)
	for i, e := range s.extents {
		s.partitions[e.PartitionID()] = &partitionSearch{Extent: e}
		described[i].Scattered = true
	}
	s.comparison.SetExtents(described, nil)

	var shares []evidence.Share
	for reach = NearTimes; reach < Everywhere; reach++ {
		if err := s.want(ctx, reach, shares); err != nil {
			return reach, false, err
		}
		if err := s.addWanted(ctx); err != nil {
			return reach, false, err
		}

		locator, needed := s.Audit.NewLocator(), false
		err := s.comparison.EachAbsent(func(row compare.Absence) {
			if s.NeedsRecord(row, reach) {
				needed = true
				locator.Add(row.Row)
			}
		})
		if err != nil || !needed {
			return reach, true, err
		}
		var ok bool
		if shares, ok = locator.Shares(); !ok {
			break
		}
	}
	return reach, false, nil
}

// want adds the offsets of a reach to those that are wanted. shares are those of the rows that need their records.
func (s *search) want(ctx context.Context, reach Reach, shares []evidence.Share) error {
	switch reach {
	case NearTimes:
		if !s.Newest.IsZero() {
			if err := s.wantPeriod(ctx, s.Newest.Add(-NarrowMargin), time.Now().Add(time.Hour)); err != nil {
				return err
			}
		}
		return s.wantTimes(ctx, NarrowMargin)
	case NearEstimate:
		for _, p := range s.partitions {
			if p.Start > 0 { // it shows whether retention explains an absence
				p.want(p.Start, p.Start+1)
			}
		}
		return s.wantShares(ctx, shares, 0.002)
	case Widely:
		if err := s.wantTimes(ctx, WideMargin); err != nil {
			return err
		}
		return s.wantShares(ctx, shares, 0.03)
	default:
		return s.wantShares(ctx, shares, 1)
	}
}

// wantTimes wants the records whose timestamps are within a margin of those that the rows suggest.
func (s *search) wantTimes(ctx context.Context, margin time.Duration) error {
	// Each period costs two requests, so those that are close to each other are joined.
	var periods []keyrange.Range
	for _, r := range s.times.Ranges() {
		if n := len(periods); n > 0 && r.First-periods[n-1].Last < int64(WideMargin.Seconds()) {
			periods[n-1].Last = r.Last
		} else {
			periods = append(periods, r)
		}
	}
	for _, r := range periods {
		if !s.Newest.IsZero() && time.Unix(r.First, 0).Add(-margin).After(s.Newest) { // these are wanted already
			break
		}
		if err := s.wantPeriod(ctx, time.Unix(r.First, 0).Add(-margin), time.Unix(r.Last+1, 0).Add(margin)); err != nil {
			return err
		}
	}
	return nil
}

func (s *search) wantPeriod(ctx context.Context, since, until time.Time) error {
	return s.eachRange(ctx, since, until, (*partitionSearch).want)
}

// wantShares wants the same share of each partition's records. margin is a fraction of those in the share's period.
func (s *search) wantShares(ctx context.Context, shares []evidence.Share, margin float64) error {
	for _, share := range shares {
		// Kafka keeps whole milliseconds.
		err := s.eachRange(ctx, share.Since.Add(time.Millisecond), share.Until.Add(time.Millisecond), func(p *partitionSearch, from, to int64) {
			if to == p.Start { // retention has deleted them all
				return
			}
			if from == p.Start && share.Since.IsZero() { // it may have deleted some, and the first rows usually begin a topic
				from = 0
			}
			offsets := float64(to - from)
			p.want(from+int64(offsets*max(0, share.From-margin)), from+int64(math.Ceil(offsets*min(1, share.To+margin))))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// eachRange visits each partition with the offsets at which a period begins and ends.
func (s *search) eachRange(ctx context.Context, since, until time.Time, visit func(p *partitionSearch, from, to int64)) error {
	from, err := s.offsetsAt(ctx, since)
	if err != nil {
		return err
	}
	to, err := s.offsetsAt(ctx, until)
	if err != nil {
		return err
	}
	for name, p := range s.partitions {
		visit(p, from[name], to[name])
	}
	return nil
}

func (s *search) offsetsAt(ctx context.Context, at time.Time) (map[kafkaconn.PartitionID]int64, error) {
	millis := at.UnixMilli()
	if s.offsets[millis] == nil {
		offsets, err := OffsetsAt(ctx, s.topics, s.Topics(), at)
		if err != nil {
			return nil, err
		}
		s.offsets[millis] = offsets
	}
	return s.offsets[millis], nil
}

// want wants the offsets from one to before another, with a margin. It wants all of the partition's head or none, as
// compare.Extent requires.
func (p *partitionSearch) want(from, to int64) {
	from, to = from-offsetMargin, to+offsetMargin
	if to <= p.Start {
		return
	}
	if head := p.Start + compare.HeadOffsets; from < head {
		from, to = p.Start, max(to, head)
	}
	if to = min(to, p.Stable); from < to {
		p.wanted.AddRange(from, to-1)
	}
}

// addWanted adds the wanted records that the comparison lacks.
func (s *search) addWanted(ctx context.Context) error {
	// A fetch also returns the rest of a batch, so each read has only one range of a partition.
	var reads []map[kafkaconn.PartitionID]keyrange.Range
	for name, p := range s.partitions {
		wanted := slices.Clone(p.wanted.Ranges())
		for i, r := range without(wanted, p.added) {
			if i == len(reads) {
				reads = append(reads, map[kafkaconn.PartitionID]keyrange.Range{})
			}
			reads[i][name] = r
		}
		p.added = wanted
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

// without returns the offsets of all that are not in some. Both are in order, and each range of some is within one of all.
func without(all, some []keyrange.Range) (rest []keyrange.Range) {
	for _, r := range all {
		for ; len(some) > 0 && some[0].Last <= r.Last; some = some[1:] {
			if r.First < some[0].First {
				rest = append(rest, keyrange.Range{First: r.First, Last: some[0].First - 1})
			}
			r.First = some[0].Last + 1
		}
		if r.First <= r.Last {
			rest = append(rest, r)
		}
	}
	return rest
}
