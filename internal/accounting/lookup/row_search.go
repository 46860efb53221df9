package lookup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// These numbers are choices, except where a comment names their source.
const (
	// firstRecords is how many offsets of a topic are searched before times alone may excuse the absence of a record. A
	// topic with no more is searched to its end. In a larger one, a row that is older than the first records is then taken
	// to have expired, or else nearly every such row would cost the whole topic. It is what a process reads once for them.
	firstRecords = 50_000
	// lastRecords is how many of a partition's new offsets are searched for a replay, at most. Every sweep pays that for
	// its kept rows. A replay that is further from the end is found later, and its row is kept until then; see findOthers.
	lastRecords = 1000
	// manyRows is how many optional rows a Thorough search must fail to find before it becomes a short one. Fewer may be
	// single rows whose replays are worth a whole topic. So many suggest a move, after which none has a record here.
	manyRows = 10_000

	// markerDelay is the time that the brokers get to write the markers of a transaction that has just committed. If it is
	// still open after that and Patience, a record that it may hide gets the result evidence.Hidden.
	markerDelay = 500 * time.Millisecond
	// readTimeout fails the call when the server has stopped responding. It equals the limit of a maintenance.Session.
	readTimeout = 5 * time.Minute

	// rowsPerSearch and payloadsPerSearch, which is in bytes, keep a backlog within 48 MiB of heap, which a test asserts.
	// The rows beyond either wait for the next part. Only the payloads that need a schema are held, and so counted.
	rowsPerSearch     = 25_000
	payloadsPerSearch = 8 << 20
	// maxRowsPerRead is what a source reads in one statement (maintain.RowsPerRead). More rows take further statements.
	maxRowsPerRead = 1000
	// maxKeptRows is how many altered and missing rows of a table are remembered, in a few megabytes. Those are not
	// searched for again. Any others are, in every sweep.
	maxKeptRows = 100_000
)

// rowSearch is one call of RowComparer.Compare.
type rowSearch struct {
	*RowComparer
	table     database.MaintainedTable
	state     *tableState
	rows      []database.Candidate
	ignores   func(row int, topic string) bool // may be nil
	optional  []bool                           // its results
	records   []evidence.Record                // the result for each row
	locations []evidence.Location
	events    []*wanted         // each row's event in its last comparison; nil if it has none
	numbers   map[int]uint32    // by row, the payloads that may refer to large objects
	otherKeys map[int]*recordAt // by row, the records that give the result evidence.Sighting.KeyUpdated
	encode    compare.EncodeFunc
	firstEnds collect.FirstEnds

	rowsPerRead int // see addRows
}

// isThorough is Thorough, unless that would read whole topics again and again for a week of rows that are kept anyway.
func (s *rowSearch) isThorough() bool { return s.Thorough && s.state.inVain < manyRows }

func (s *rowSearch) run(ctx context.Context) error {
	if err := CheckColumns(ctx, s.cfg, s.table); err != nil {
		return err
	}
	all := make([]int, len(s.rows))
	for i := range all {
		all[i] = i
	}
	slices.SortStableFunc(all, func(a, b int) int { return s.rows[a].Created.Compare(s.rows[b].Created) })
	size := rowsPerSearch
	if len(all) > size && s.rows[0].Created.IsZero() { // each part might read the whole topic, so the caller's window is the limit
		size = len(all)
	}
	s.encode = s.topics.EncodeFunc(ctx)
	for part := range slices.Chunk(all, size) {
		for len(part) > 0 {
			postponed, err := s.searchFirst(ctx, part)
			if err != nil {
				return err
			}
			if err := s.settle(ctx, part); err != nil {
				return err
			}
			clear(s.events)
			part = postponed
		}
	}
	return nil
}

// searchFirst makes the first search for some rows, and returns those that it has postponed.
func (s *rowSearch) searchFirst(ctx context.Context, rows []int) (postponed []int, _ error) {
	if found, err := s.findEqual(ctx, rows); found || err != nil {
		return nil, err
	}
	clear(s.events)
	return s.compare(ctx, rows, payloadsPerSearch, s.findRecords)
}

// settle completes the results of the rows that have just been compared. Those that would be kept, or are still
// undecided, get a second search.
func (s *rowSearch) settle(ctx context.Context, rows []int) error {
	var again []int
	kept := map[int]keptRow{}
	for _, i := range rows {
		w := s.events[i]
		if w == nil || s.records[i] == evidence.Present {
			continue
		}
		if other := w.topic.otherKeys[w.id]; other != nil && s.cfg.KeysMayChange() {
			s.otherKeys[i] = other
		}
		if w.excused {
			s.records[i] = w.excuse
		} else if s.records[i] == evidence.MayBeGone && w.outOfOrder {
			s.state.idsRise = false // or else each later row might cause a search of the whole topic
		}
		switch record := s.records[i]; {
		case !w.excused && (record == evidence.NotSearched || record == evidence.Hidden):
			again = append(again, i) // the search has stopped at another row's record, or at an open transaction
		case s.isKept(i) && w.done: // otherwise its whole topic has just been searched
			again, kept[i] = append(again, i), keptRow{record: record, offset: w.offset}
		}
	}
	if err := s.searchAgain(ctx, again, kept); err != nil {
		return err
	}

	for _, i := range rows {
		w := s.events[i]
		if first, ok := kept[i]; ok && s.records[i] != evidence.Present {
			s.records[i] = first.record
		}
		s.followOtherKey(i)
		switch {
		case w == nil:
		case len(w.topic.partitions) == 0 && !w.excused:
			s.records[i] = evidence.NoTopic
		case !s.isKept(i):
			delete(s.state.kept, w.contents())
		case len(s.state.kept) < maxKeptRows:
			s.state.kept[w.contents()] = keptRow{record: s.records[i], offset: w.offset, otherKey: s.otherKeys[i]}
		}
	}
	s.noteSearchInVain(rows)
	return nil
}

// searchAgain makes the second search. It repeats that for the rows whose records a transaction may hide, until Patience
// ends. A transaction that has outlasted it once is not waited for again.
func (s *rowSearch) searchAgain(ctx context.Context, rows []int, kept map[int]keptRow) error {
	findOthers := func(ctx context.Context, search *recordSearch) error { return s.findOthers(ctx, search, kept) }
	for deadline := time.Now().Add(s.Patience); len(rows) > 0; {
		if slices.ContainsFunc(rows, s.isWorthWaiting) {
			if err := retry.Sleep(ctx, markerDelay); err != nil {
				return err
			}
		}
		if _, err := s.compare(ctx, rows, math.MaxInt, findOthers); err != nil { // their payloads have just fitted
			return err
		}
		rows = slices.DeleteFunc(rows, func(i int) bool {
			_, isKept := kept[i]
			return isKept || !s.isWorthWaiting(i)
		})
		if time.Now().After(deadline) {
			break
		}
	}
	for _, i := range rows {
		for _, p := range s.events[i].partitions() {
			s.stuckAt[p.PartitionID()] = p.Stable
		}
	}
	return nil
}

// isWorthWaiting reports whether a transaction may hide a row's record, and may be about to end.
func (s *rowSearch) isWorthWaiting(row int) bool {
	return s.records[row] == evidence.Hidden && slices.ContainsFunc(s.events[row].partitions(), func(p *partitionSearch) bool {
		stable, isStuck := s.stuckAt[p.PartitionID()]
		return !isStuck || stable != p.Stable
	})
}

// followOtherKey updates the result of a row whose record with another key has gone since an earlier call. If that has
// expired, the row must not be held against the partition of its new key, which may reach back further.
func (s *rowSearch) followOtherKey(row int) {
	other, w := s.otherKeys[row], s.events[row]
	if other == nil || s.records[row] != evidence.Absent || w.excused { // an excused row has had no second search
		return
	}
	partitions := w.topic.partitions
	switch {
	case int(other.partition) >= len(partitions) || other.offset >= partitions[other.partition].End: // the topic has lost it
		delete(s.otherKeys, row)
	case other.offset < partitions[other.partition].Start:
		s.records[row] = evidence.MayBeGone
	}
}

// noteSearchInVain counts the optional rows that have no record, and begins again if one has.
func (s *rowSearch) noteSearchInVain(rows []int) {
	for _, i := range rows {
		switch {
		case !s.optional[i]:
		case s.records[i] == evidence.Present:
			s.state.inVain = 0
			return
		default:
			s.state.inVain++
		}
	}
}

func (s *rowSearch) isKept(row int) bool {
	record := s.records[row]
	return record == evidence.Absent || record == evidence.Differs || (record != evidence.Present && s.optional[row])
}

// findRecords looks for each row's own record, from the likeliest place to the whole topic. A row's time may mislead: the
// row may be backdated, have a time in another zone, or have been part of a snapshot.
func (s *rowSearch) findRecords(ctx context.Context, search *recordSearch) error {
	for _, w := range search.pending {
		if earlier, ok := s.state.kept[w.contents()]; ok {
			w.excuseAs(earlier.record)
			w.offset = earlier.offset
			w.topic.otherKeys[w.id] = earlier.otherKey
		}
	}
	around := func(in scope, before, after time.Duration) error {
		return search.readAround(ctx, in, s.state.delay, before, after)
	}
	for _, step := range []func() error{
		func() error { return s.begin(ctx, search) }, // the memory, and where the last call has stopped
		func() error { return around(ownPartition, 0, collect.NarrowMargin) },
		func() error { return search.read(ctx, ownPartition, firstOffsets) }, // the oldest rows have the oldest records
		func() error { return around(anyPartition, collect.NarrowMargin, collect.NarrowMargin) },
		func() error {
			s.excuseExpired(search)
			return search.read(ctx, ownPartition, lastOffsets)
		},
		func() error {
			s.excuseKeptRows(search)
			return around(anyPartition, collect.WideMargin, collect.WideMargin)
		},
		func() error { return s.excuseRemoved(ctx, search) },
		func() error { return around(anyPartition, creation.ZoneMargin, creation.ZoneMargin) },
		func() error { return search.read(ctx, anyPartition, (*partitionSearch).whole) },
	} {
		if err := step(); err != nil {
			return err
		}
		if err := search.readOn(ctx); err != nil { // rows come of age in the order of their records
			return err
		}
	}
	s.state.allEqual = search.allEqual()
	s.noteDelay(search)
	return nil
}

func (s *rowSearch) noteDelay(search *recordSearch) {
	s.state.delayKnown = s.state.delayKnown || search.anyLocated || len(search.pending) > 0
	if search.anyLocated {
		s.state.delay = search.delay.Truncate(time.Second)
	}
}

func firstOffsets(p *partitionSearch) span { return span{p.Start, p.Start + fewOffsets} }

func lastOffsets(p *partitionSearch) span { return span{p.Stable - p.wanted - fewOffsets, p.Stable} }

// excuseAs ends the search for an event.
func (w *wanted) excuseAs(record evidence.Record) { w.done, w.excused, w.excuse = true, true, record }

// predatesLog reports whether the times say that retention has deleted an event's record.
func (w *wanted) predatesLog() bool {
	return slices.ContainsFunc(w.partitions(), func(p *partitionSearch) bool {
		return p.Start > 0 && (w.undated || p.begins == 0 || w.created.UnixMicro() <= p.begins)
	})
}

// excuseExpired ends the search where the ids confirm predatesLog: the partition begins with later rows of the table.
func (s *rowSearch) excuseExpired(search *recordSearch) {
	search.describeBeginnings()
	for _, w := range search.pending {
		if !s.state.idsRise || w.number == compare.NoNumber || !w.predatesLog() {
			continue
		}
		confirmed := true
		for _, p := range w.partitions() {
			if w.number >= p.leadingID {
				confirmed = false
				w.outOfOrder = w.outOfOrder || p.leadingID != compare.NoNumber
			}
		}
		if confirmed {
			w.excuseAs(evidence.MayBeGone)
		}
	}
}

// excuseKeptRows spares the wide searches for the rows that are optional, or that will be kept as altered because a record
// has their id and another key. That record may be another connector's, so it must not make a row count as lost.
func (s *rowSearch) excuseKeptRows(search *recordSearch) {
	if s.isThorough() {
		return
	}
	for _, w := range search.pending {
		switch t := w.topic; {
		case w.done:
		case t.otherKeys[w.id] != nil && s.cfg.KeysMayChange() && t.cleanup == compare.NotCompacting && !w.predatesLog():
			w.excuseAs(evidence.Absent)
		case s.optional[w.row]:
			w.excuseAs(evidence.NotSearched)
		}
	}
}

// excuseRemoved ends the search for the records that retention or compaction may have removed, which would otherwise
// read whole topics for nearly every row. A small topic is searched to its end first, and a large one at its beginning,
// where the oldest rows' records are. Both are remembered, so later calls read only what has been added.
func (s *rowSearch) excuseRemoved(ctx context.Context, search *recordSearch) error {
	mayHaveExpired := func(w *wanted) bool { return !w.outOfOrder && w.predatesLog() }
	limits := map[*topicSearch]int64{}
	for _, w := range search.pending {
		t := w.topic
		if t.offsets <= firstRecords {
			limits[t] = firstRecords
		} else if mayHaveExpired(w) {
			limits[t] = firstRecords / int64(len(t.partitions))
		}
	}
	err := search.read(ctx, anyPartition, func(p *partitionSearch) span { return span{p.Start, p.Start + limits[p.topic]} })
	search.describeBeginnings()
	for _, w := range search.pending {
		mayBeReplaced := w.topic.cleanup == compare.Compacting && (s.state.delayKnown || search.anyLocated)
		if w.topic.offsets > firstRecords && (mayHaveExpired(w) || mayBeReplaced) {
			w.excuseAs(evidence.MayBeGone)
		}
	}
	return err
}

// findOthers looks for more records with the rows' ids and keys: anywhere for an undecided row, and among the likely
// places of a replay for a kept one.
//
// A replay may be anywhere after a row's own record, and only a Thorough search reads that much. Others try the newest
// records. They find an older replay in the memory, once the rows that were written with it have been compared.
func (s *rowSearch) findOthers(ctx context.Context, search *recordSearch, kept map[int]keptRow) error {
	search.exhaustive = true
	for _, w := range search.pending {
		if first, ok := kept[w.row]; ok {
			w.offset = first.offset
		}
	}
	newest := func(p *partitionSearch) span {
		if s.isThorough() {
			return p.whole()
		}
		end := cmp.Or(s.state.ends[p.PartitionID()], p.Stable)
		return span{min(p.Stable-fewOffsets, max(end, p.Stable-lastRecords)), p.Stable}
	}
	// The record that differs may be another row's: an earlier one with the same id, or one of another table.
	err := s.begin(ctx, search)
	if err == nil && !s.cfg.HasOneTable() {
		err = search.readAround(ctx, ownPartition, s.state.delay, collect.NarrowMargin, collect.NarrowMargin)
	}
	if err == nil {
		err = search.read(ctx, ownPartition, newest)
	}
	if err != nil {
		return err
	}
	for _, p := range search.countWanted(ownPartition) {
		s.state.ends[p.PartitionID()] = p.Stable
	}
	for _, w := range search.pending {
		_, w.done = kept[w.row]
	}
	return search.read(ctx, anyPartition, (*partitionSearch).whole)
}

func (s *rowSearch) begin(ctx context.Context, search *recordSearch) error {
	settings, _ := s.cfg.EventOf(s.table.Table().Schema, s.table.Table().Name)
	for name, t := range search.topics {
		if _, known := s.cleanups[name]; !known {
			s.cleanups[name] = s.topics.Cleanup(ctx, name)
		}
		t.cleanup = s.cleanups[name]
	}
	return search.begin(ctx, func(e kafkaconn.Extent) *partitionMemory { return s.memory.of(e, settings) })
}

// compare compares some rows with the records that find adds, and updates s.records. It returns the rows for whose
// payloads there was no room.
func (s *rowSearch) compare(ctx context.Context, rows []int, room int, find func(context.Context, *recordSearch) error) (postponed []int, _ error) {
	if len(rows) == 0 {
		return nil, nil
	}
	search, err := s.newRecordSearch(len(rows))
	if err != nil {
		return nil, err
	}
	comparison, err := compare.New(compare.Options{Dir: spill.Memory, IgnoreOrder: true, Encode: s.encode, MayLackTombstones: search.collector.PublishesTombstones})
	if err != nil {
		return nil, err
	}
	defer comparison.Close()
	search.comparison = comparison
	if postponed, err = s.addRows(ctx, rows, room, search); err != nil {
		return nil, err
	}
	if err := find(ctx, search); err != nil {
		return nil, err
	}
	s.noteWatermarks(search)
	search.finish(s.firstEnds)
	_, err = comparison.Compare(s)
	return postponed, err
}

// newRecordSearch returns a search for the records of so many rows. It has no comparison.
func (s *rowSearch) newRecordSearch(rows int) (*recordSearch, error) {
	collector, err := collect.New(s.cfg, s.topics, "", nil)
	return &recordSearch{
		kafka:         s.topics,
		memory:        s.memory,
		collector:     collector,
		keysMayChange: s.cfg.KeysMayChange(),
		events:        make(map[eventHash]*wanted, rows),
		pending:       make([]*wanted, 0, rows),
		topics:        map[string]*topicSearch{},
	}, err
}

// addRows reads rows and adds their events, until their payloads fill the room. It returns the other rows. An event's
// rank is the index of its row.
//
// A statement cannot be stopped, so the rest of its rows are read in vain. If payloads are large, the next statements
// therefore ask for only as many rows as have fitted.
func (s *rowSearch) addRows(ctx context.Context, indexes []int, room int, search *recordSearch) (postponed []int, _ error) {
	names, err := routing.MappedColumns(s.cfg, s.table.Table())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	read := 0
	for batch := range slices.Chunk(indexes, s.rowsPerRead) {
		rows := make([]database.Candidate, len(batch))
		for i, index := range batch {
			rows[i] = s.rows[index]
		}
		var eventErr error // kept apart from the errors of the query
		err = s.table.ReadRows(ctx, rows, names, func(i int, row *source.Row) error {
			if search.payloadBytes >= room {
				postponed = append(postponed, batch[i])
			} else if eventErr == nil {
				eventErr = s.addRow(batch[i], row, search)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errRowsUnreadable, err)
		}
		if eventErr != nil {
			return nil, eventErr
		}
		read += len(batch)
		if search.payloadBytes >= room {
			s.rowsPerRead = min(read-len(postponed), maxRowsPerRead)
			break
		}
	}
	return append(postponed, indexes[read:]...), nil
}

func (s *rowSearch) addRow(index int, row *source.Row, search *recordSearch) error {
	s.noteNumber(index, row)
	created := s.rows[index].Created
	row.Tx.CommitAt = created
	event, err := search.collector.CollectRow(&database.Listed{Row: *row, Made: created, Rank: int64(index)})
	if err != nil || event.Rejection != "" {
		return err
	}
	s.optional[index] = s.ignores != nil && s.ignores(index, event.Topic)
	s.events[index] = search.want(index, &event)
	if search.comparison == nil {
		return nil
	}
	if event.NeedsSchema {
		search.payloadBytes += len(event.Key) + len(event.Value)
	}
	return search.comparison.AddEvent(&event)
}

// Found implements compare.Statuses.
func (s *rowSearch) Found(row evidence.Row) {
	s.records[row.Rank], s.locations[row.Rank] = evidence.Present, row.Location
}

// WasPassedOver implements compare.Statuses.
func (s *rowSearch) WasPassedOver(evidence.Row) bool { return false }

// Absent implements compare.Statuses.
func (s *rowSearch) Absent(row evidence.Row, record evidence.Record) evidence.Verdict {
	s.records[row.Rank], s.locations[row.Rank] = record, row.Location
	return evidence.Verdict{Status: evidence.Delivered}
}
