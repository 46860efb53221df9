package lookup

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// fewOffsets is how many offsets are tried beyond the number of wanted records, and at a partition's ends. It is a
	// choice that allows for a marker or a neighbor out of order. A record that is further away costs more fetches.
	fewOffsets = 4
	// leadingOffsets is how many of a partition's first offsets show how far back retention reaches. Package compare goes
	// by the first 100 records, and each may be followed by a transaction's marker. Later offsets say nothing about it.
	leadingOffsets = 200
	// sparseOffsets is how many offsets there must be for each wanted record, before a search by time is divided. Reading
	// so many takes about as long as the requests for another part.
	sparseOffsets = 2000
)

// wanted is an event whose record is searched for.
type wanted struct {
	eventHash
	same          *wanted // the next event with this id and key, or nil
	row           int     // its index in the call of Compare
	topic         *topicSearch
	idText        []byte
	partitionHash int64
	number        int64     // see compare.NumberOf
	created       time.Time // now, if the row has no creation time
	undated       bool
	columnTime    bool   // as in compare.Event
	value         uint64 // see compare.HashOfBytes

	offset int64             // of the record that has its id and key, or -1
	equal  evidence.Location // of a record with the same bytes that is no replay; zero if none was seen
	done   bool              // the search for it has ended
	excuse evidence.Record   // what Kafka shows about it, if that has ended the search
	// excused means that the search has ended without its record.
	excused    bool
	outOfOrder bool // it is older than its partition's first records, but has a higher id
}

func (w *wanted) contents() contents { return contents{w.eventHash, w.value} }

// recordSearch adds the records with the id and key of some events to a comparison. It reads the parts of the topics
// that it is told to, each offset once, and only until it has those records. A rowSearch directs it.
type recordSearch struct {
	kafka      collect.Topics
	memory     *recordMemory
	collector  *collect.Collector
	comparison *compare.Comparison // nil if only equal bytes count; see findEqual
	// exhaustive means that an event's first record does not end the search for it.
	exhaustive bool
	// keysMayChange is config.Config.KeysMayChange. Without it, topicSearch.otherKeys is incomplete.
	keysMayChange bool

	events  map[eventHash]*wanted
	pending []*wanted // may include some that are done
	// mentioned has the hashes of the events' keys, and of their ids if offer needs those. It spares a search for a few
	// events, such as a tenant's, the cost of offering the whole memory.
	mentioned hashFilter
	topics    map[string]*topicSearch
	missing   []string // the topics that do not exist
	// payloadBytes counts the payloads that the comparison holds until their records have named a schema.
	payloadBytes int

	anyLocated bool
	delay      time.Duration // from the creation of the last located event to its record's timestamp
}

type topicSearch struct {
	name       string
	partitions []*partitionSearch
	offsets    int64 // of all partitions
	cleanup    compare.Cleanup
	keys       map[uint64]bool // the hashes of the events' keys for which no record has been seen
	// otherKeys has the hash of each event's id. The value locates a record with that id and another key, or is nil.
	otherKeys map[uint64]*recordAt
}

// recordAt locates a record in a topic.
type recordAt struct {
	partition int32
	offset    int64
}

type partitionSearch struct {
	kafkaconn.Extent
	topic    *topicSearch
	memory   *partitionMemory
	searched spans
	records  int64 // in searched
	wanted   int64 // how many pending records to expect
	moved    bool  // retention has overtaken the search

	lastLocation int64 // the highest offset of an event's record
	// describeBeginnings sets these, as far as the records are known.
	begins    int64 // the latest timestamp of the leadingOffsets, or 0
	leadingID int64 // the ids below it are taken to precede the partition; it may be compare.NoNumber
}

// describeBeginnings drops the events that are done, and describes the partitions of the others.
func (s *recordSearch) describeBeginnings() {
	for _, p := range s.countWanted(ownPartition) {
		// Concurrent transactions and pooled ids blur the order. Only a small topic is cheap enough to search because of that.
		small := p.topic.offsets <= firstRecords
		p.begins, p.leadingID = 0, compare.NoNumber
		for _, e := range p.memory.within(span{p.Start, p.Start + leadingOffsets}) {
			p.begins = max(p.begins, e.At)
			switch {
			case e.Replay || e.Number == compare.NoNumber:
			case p.leadingID == compare.NoNumber:
				p.leadingID = e.Number
			case small:
				p.leadingID = min(p.leadingID, e.Number)
			case e.Offset < p.Start+fewOffsets:
				p.leadingID = max(p.leadingID, e.Number)
			}
		}
	}
}

func (p *partitionSearch) whole() span { return span{p.Start, p.Stable} }

func (p *partitionSearch) isSearched() bool { return p.searched.firstGap(p.whole()).isEmpty() }

// want adds the event of the row with the given index. It must precede begin.
func (s *recordSearch) want(row int, event *compare.Event) *wanted {
	t := s.topics[event.Topic]
	if t == nil {
		t = &topicSearch{name: event.Topic, keys: map[uint64]bool{}, otherKeys: map[uint64]*recordAt{}}
		s.topics[event.Topic] = t
	}
	hash := s.memory.hash(event.ID, event.Key)
	w := &wanted{
		eventHash:     hash,
		same:          s.events[hash],
		row:           row,
		topic:         t,
		partitionHash: event.PartitionHash,
		number:        compare.NumberOf(event.ID),
		created:       cmp.Or(event.Origin.Created, time.Now()),
		undated:       event.Origin.Created.IsZero(),
		columnTime:    event.ColumnTime,
		value:         compare.HashOfBytes(event.Key, event.Value),
		offset:        -1,
	}
	if s.comparison != nil {
		w.idText = slices.Clone(event.ID)
		t.keys[hash.key], t.otherKeys[hash.id] = true, nil
	}
	s.mentioned.add(hash.key)
	if s.keysMayChange {
		s.mentioned.add(hash.id)
	}
	s.events[hash] = w
	s.pending = append(s.pending, w)
	return w
}

// partitions returns those that the connector may send the event to today.
func (w *wanted) partitions() []*partitionSearch {
	all := w.topic.partitions
	if w.partitionHash < 0 || len(all) == 0 {
		return all
	}
	return all[w.partitionHash%int64(len(all)):][:1]
}

// pendingTopics drops the events that are done from s.pending, and returns the topics of the others.
func (s *recordSearch) pendingTopics() []string {
	s.pending = slices.DeleteFunc(s.pending, func(w *wanted) bool { return w.done })
	topics := map[string]bool{}
	for _, w := range s.pending {
		topics[w.topic.name] = true
	}
	return slices.Sorted(maps.Keys(topics))
}

// begin lists the partitions, and searches what is remembered of them and what follows the last located records.
func (s *recordSearch) begin(ctx context.Context, remembered func(kafkaconn.Extent) *partitionMemory) error {
	extents, missing, err := s.kafka.Extents(ctx, s.pendingTopics(), time.Time{})
	if err != nil {
		return err
	}
	s.missing = missing
	slices.SortStableFunc(extents, func(a, b kafkaconn.Extent) int { return cmp.Compare(a.Partition, b.Partition) })
	again := map[*partitionSearch]span{}
	for _, e := range extents {
		t := s.topics[e.Topic]
		p := &partitionSearch{Extent: e, topic: t, memory: remembered(e), lastLocation: -1}
		t.partitions = append(t.partitions, p)
		t.offsets += e.Records()
		again[p], err = s.recall(p)
		if err != nil {
			return err
		}
	}
	if err := s.read(ctx, anyPartition, func(p *partitionSearch) span { return again[p] }); err != nil {
		return err
	}
	return s.readOn(ctx)
}

// recall searches the memory of a partition. It returns the offsets that must be read again, because wanted records
// were seen there too long ago, or only glimpsed.
func (s *recordSearch) recall(p *partitionSearch) (again span, _ error) {
	now := time.Now().Unix()
	var relevant []*entry
	entries := p.memory.inOrder()
	for i := range entries {
		e := &entries[i]
		if !s.mentioned.mayHave(e.key) && !s.mentioned.mayHave(e.id) {
			continue
		}
		relevant = append(relevant, e)
		lacksValue := e.glimpsed && s.comparison != nil
		if lacksValue || e.trustedUntil < now {
			if w := s.events[e.eventHash]; w != nil && (lacksValue || w.offset != e.Offset) {
				again = again.including(e.Offset)
			}
		}
	}
	p.searched = p.memory.read.without(again)
	for _, searched := range p.searched {
		p.records += int64(len(p.memory.within(searched)))
	}
	for _, e := range relevant {
		if e.Offset < p.Stable && !again.contains(e.Offset) {
			if err := s.offer(p, *e); err != nil {
				return again, err
			}
		}
	}
	return again, nil
}

// offer adds a record to the comparison if it has an event's id and key, or may have replaced an event's record.
func (s *recordSearch) offer(p *partitionSearch, e entry) error {
	var id []byte
	for w := s.events[e.eventHash]; w != nil; w = w.same {
		if w.topic != p.topic {
			continue
		}
		id = w.idText
		if e.value == w.value && !e.Replay && w.equal.Topic == "" {
			committed := time.UnixMicro(compare.CommittedBy(e.At, w.columnTime)).UTC()
			w.equal = evidence.Location{Topic: p.Topic, Partition: p.Partition, Committed: committed}
		}
		if !e.Replay && !s.exhaustive { // a replay that differs says nothing about the row
			w.done, w.excused, w.offset = true, false, e.Offset
			p.lastLocation = max(p.lastLocation, e.Offset)
			p.memory.next = p.lastLocation + 1
			s.anyLocated, s.delay = true, time.UnixMicro(e.At).Sub(w.created)
		}
	}
	if s.comparison == nil {
		return nil
	}
	if _, isWanted := p.topic.otherKeys[e.id]; id == nil && isWanted && !e.Replay {
		p.topic.otherKeys[e.id] = &recordAt{p.Partition, e.Offset}
	}
	if id == nil && !p.topic.keys[e.key] {
		return nil
	}
	delete(p.topic.keys, e.key)
	return s.comparison.AddSighting(p.Topic, p.Partition, id, &e.Sighting, "")
}

// scope says in which partitions to search for an event.
type scope bool

const (
	ownPartition scope = false
	anyPartition scope = true // its topic may have had fewer, or another partitioner
)

// countWanted sets each partition's number of wanted records, and returns those that are to be searched.
func (s *recordSearch) countWanted(in scope) (partitions []*partitionSearch) {
	for _, topic := range s.pendingTopics() {
		partitions = append(partitions, s.topics[topic].partitions...)
	}
	for _, p := range partitions {
		p.wanted = 0
	}
	for _, w := range s.pending {
		own := w.partitions()
		for i, p := range own {
			if p.wanted == 0 || w.row%len(own) == i { // events without a key are spread evenly
				p.wanted++
			}
		}
	}
	return slices.DeleteFunc(partitions, func(p *partitionSearch) bool { return p.wanted == 0 && in == ownPartition })
}

// read searches a span of each partition, until no event is pending there. It begins after the last located record if
// that is in the span. The first step has room only for the wanted records, and each later one for twice as many others.
func (s *recordSearch) read(ctx context.Context, in scope, within func(*partitionSearch) span) error {
	for others := int64(0); ; others = min(max(fewOffsets, 2*others), 1<<32) {
		steps := map[*partitionSearch]span{}
		for _, p := range s.countWanted(in) {
			all := within(p)
			all = span{max(all.from, p.Start), min(all.to, p.Stable)}
			step := p.searched.firstGap(span{max(all.from, p.memory.next), all.to})
			if step.isEmpty() {
				step = p.searched.firstGap(all)
			}
			if !step.isEmpty() {
				steps[p] = span{step.from, min(step.to, step.from+max(1, p.wanted+others))}
			}
		}
		if len(steps) == 0 {
			return nil
		}
		if err := s.fetch(ctx, steps); err != nil {
			return err
		}
	}
}

// readOn searches the offsets that follow each partition's last located record, for as long as they yield others.
func (s *recordSearch) readOn(ctx context.Context) error {
	for {
		following := map[*partitionSearch]span{}
		for _, p := range s.countWanted(ownPartition) {
			if next := p.memory.next; next > 0 {
				following[p] = span{next, next + p.wanted + fewOffsets}
			}
		}
		pending := len(s.pending)
		err := s.read(ctx, ownPartition, func(p *partitionSearch) span { return following[p] })
		if err != nil || len(s.pending) == pending {
			return err
		}
	}
}

// readAround searches the records whose timestamps are within some margins of the events' creation times plus delay.
func (s *recordSearch) readAround(ctx context.Context, in scope, delay, before, after time.Duration) error {
	topics := s.pendingTopics()
	if len(topics) == 0 {
		return nil
	}
	var times []time.Time
	for _, w := range s.pending {
		times = append(times, w.created.Add(delay))
	}
	slices.SortFunc(times, time.Time.Compare)
	return s.readTimes(ctx, in, topics, times, before, after)
}

// readTimes is readAround for some sorted times. If they are far apart, as the rows of one aggregate are, it divides them
// at the longest pause instead of reading all that lies between.
func (s *recordSearch) readTimes(ctx context.Context, in scope, topics []string, times []time.Time, before, after time.Duration) error {
	from, err := collect.OffsetsAt(ctx, s.kafka, topics, times[0].Add(-before).Truncate(time.Second)) // as MariaDB's commit times are
	if err != nil {
		return err
	}
	to, err := collect.OffsetsAt(ctx, s.kafka, topics, times[len(times)-1].Add(after))
	if err != nil {
		return err
	}
	within := func(p *partitionSearch) span { return span{from[p.PartitionID()], to[p.PartitionID()]} }

	var offsets int64
	for _, p := range s.countWanted(in) {
		offsets += within(p).to - within(p).from
	}
	split, longest := 0, before+after+time.Second
	for i := 1; i < len(times); i++ {
		if pause := times[i].Sub(times[i-1]); pause > longest {
			split, longest = i, pause
		}
	}
	if split == 0 || offsets < sparseOffsets*int64(len(times)) {
		return s.read(ctx, in, within)
	}
	if err := s.readTimes(ctx, in, topics, times[:split], before, after); err != nil {
		return err
	}
	return s.readTimes(ctx, in, topics, times[split:], before, after)
}

// fetch searches a span of some partitions, and the records that arrive with it.
func (s *recordSearch) fetch(ctx context.Context, steps map[*partitionSearch]span) error {
	var extents []kafkaconn.Extent
	partitions := map[kafkaconn.PartitionID]*partitionSearch{}
	for p, step := range steps {
		extents = append(extents, p.From(step.from).Until(step.to))
		partitions[p.PartitionID()] = p
	}
	slices.SortFunc(extents, func(a, b kafkaconn.Extent) int { return cmp.Compare(a.Topic, b.Topic) })

	resets, trustedUntil := s.memory.resets, time.Now().Add(trustedFor).Unix()
	visit := func(r *kafkaconn.Record) error {
		p := partitions[r.PartitionID()]
		steps[p] = steps[p].including(r.Offset)
		if !p.searched.contains(r.Offset) {
			p.records++
		}
		record := s.collector.ParseRecord(r)
		e := entry{eventHash: s.memory.hash(record.ID, r.Key), value: compare.HashOfBytes(r.Key, record.Value), trustedUntil: trustedUntil}
		if e.glimpsed = s.comparison == nil; e.glimpsed {
			e.Sighting = compare.Glimpse(record)
		} else {
			e.Sighting = s.comparison.Sight(record)
		}
		s.memory.add(p.memory, e)
		return s.offer(p, e)
	}
	err := s.kafka.ReadRetained(ctx, extents, visit, func(e kafkaconn.Extent) {
		p := partitions[e.PartitionID()]
		p.Start, p.moved = e.Start, true
	})
	if err != nil {
		return err
	}
	for p, step := range steps {
		p.searched = p.searched.with(step)
		if s.memory.resets == resets {
			p.memory.read = p.memory.read.with(step)
		}
	}
	return nil
}

// finish tells the comparison what it needs to explain the absence of a record.
func (s *recordSearch) finish(firstEnds collect.FirstEnds) {
	var extents []compare.Extent
	for _, t := range s.topics {
		partial := slices.ContainsFunc(t.partitions, func(p *partitionSearch) bool { return !p.isSearched() })
		for _, p := range t.partitions {
			e := collect.ExtentsOf([]kafkaconn.Extent{p.Extent})[0]
			e.Start, e.Cleanup, e.Open = p.Start, t.cleanup, firstEnds.Hides(p.Extent)
			e.Partial = partial || (p.moved && !s.exhaustive) // if it has moved, where it begins is unknown
			if !e.Partial && !p.moved {
				e.Records = p.records
				e.Sightings = p.memory.sightings
			}
			extents = append(extents, e)
		}
	}
	s.comparison.SetExtents(extents, s.missing)
}
