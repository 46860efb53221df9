package recovery

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

const (
	// The ids of a table are taken to be at most maxIDStep apart on average, and never more than maxIDJump. A record
	// that they cannot have led to is another producer's. A counter that followed it could collide with that producer,
	// or overflow its column.
	maxIDStep = 100
	maxIDJump = 1000
	// earlierRecords is how many records from before the checkpoint are read in a partition, to notice another producer.
	earlierRecords = 100
	// sampledTables limits the tables whose rows are read to learn their topics.
	sampledTables = 20
)

// An unsavedRecord has a higher id than the checkpoint accounts for. The connector may have published it after its
// last save.
type unsavedRecord struct {
	id         int64
	at         time.Time
	key, value uint64 // hashes

	// matchWithLog sets these.
	inLog    bool // the log has its row
	idReused bool // the log has another row of its table with its id
}

var recordSeed = maphash.MakeSeed()

func hashOf(b []byte) uint64 { return maphash.Bytes(recordSeed, b) }

// highestUndone returns the highest id of an unsaved record whose row was not found in the log, or 0.
func (t *numberedTable) highestUndone() int64 {
	for _, record := range slices.Backward(t.unsaved) {
		if !record.inLog {
			return record.id
		}
	}
	return 0
}

// highestWithoutRow is highestUndone, but 0 if the table still has that record's row.
func (t *numberedTable) highestWithoutRow() int64 {
	if id := t.highestUndone(); id > t.rowAhead {
		return id
	}
	return 0
}

// findRowsAhead sets rowAhead in the tables whose counter is behind a published id. It reads no other table.
func (r *recoverer) findRowsAhead(ctx context.Context, tables []*numberedTable) error {
	for _, t := range tables {
		published := max(t.saved, t.highestUndone())
		if t.Hidden || published <= t.Reached {
			continue
		}
		err := r.eachEventBetween(ctx, t, max(t.saved, t.Reached+1), published, func(event *compare.Event) {
			t.rowAhead = max(t.rowAhead, compare.NumberOf(event.ID))
		})
		if err != nil {
			return command.DatabaseError(err)
		}
	}
	return nil
}

// reusedIDs counts the ids of unsaved records that now belong to other rows, and returns the lowest.
func (t *numberedTable) reusedIDs() (n int, lowest int64) {
	var previous int64
	for _, record := range t.unsaved {
		if record.idReused && record.id != previous {
			n++
			lowest = cmp.Or(lowest, record.id)
			previous = record.id
		}
	}
	return n, lowest
}

// readUnsaved finds the unsaved records of the tables. tablesOf has, by topic, the tables that are already known to be
// published there. It may be nil.
func (r *recoverer) readUnsaved(ctx context.Context, tables []*numberedTable, tablesOf map[string]map[string]bool) error {
	collector, err := collect.New(r.cfg, r.Kafka, "", nil)
	if err != nil {
		return err
	}
	if len(tables) == 0 || collector.CheckIDLocation() != nil {
		return nil //nolint:nilerr // consumers cannot deduplicate by an id that the records lack
	}
	owners, err := r.findTopics(ctx, tables, tablesOf)
	if err != nil {
		return err
	}
	extents, err := r.unsavedExtents(ctx, slices.Sorted(maps.Keys(owners)))
	if err != nil {
		return command.BrokersError(err)
	}

	records := map[*numberedTable][]unsavedRecord{}
	err = r.Kafka.ReadRetained(ctx, extents, func(raw *kafkaconn.Record) error {
		record := collector.ParseRecord(raw)
		t := owners[record.Topic]
		id := compare.NumberOf(record.ID)
		from := t.saved
		if r.lacksBounds() {
			from = t.Reached
		}
		if !record.Replay && id > max(0, from-maxIDJump) {
			records[t] = append(records[t], unsavedRecord{id: id, at: record.At, key: hashOf(record.Key), value: hashOf(record.Value)})
		}
		return nil
	}, func(kafkaconn.Extent) {})
	if err != nil {
		return command.BrokersError(err)
	}

	for t, all := range records {
		near := t.withinReach(all)
		t.shared = r.showsOtherProducer(t, near, len(tables) == 1)
		t.unsaved = slices.DeleteFunc(near, func(record unsavedRecord) bool { return record.id <= t.saved })
	}
	return nil
}

// findTopics returns the topics that may have unsaved records. A record does not name its table, so each topic comes
// with the table that has the highest ids of those that are published there.
//
// The topics are those of the rows around the checkpoint. Only if the tables have none are they all that the settings
// allow, which other connectors may use too.
func (r *recoverer) findTopics(ctx context.Context, tables []*numberedTable, tablesOf map[string]map[string]bool) (map[string]*numberedTable, error) {
	owners := map[string]*numberedTable{}
	highestFirst := slices.SortedStableFunc(slices.Values(tables), func(a, b *numberedTable) int { return cmp.Compare(b.passed(), a.passed()) })
	for i, t := range highestFirst {
		for topic, names := range tablesOf {
			if names[t.name] {
				owners[topic] = cmp.Or(owners[topic], t)
			}
		}
		if i >= sampledTables || t.passed() == 0 {
			continue
		}
		last := cmp.Or(t.saved, t.Reached)
		from := max(0, min(last, t.Reached)-maxIDJump)
		to := last + min(maxIDJump, max(0, t.Reached-last)) // within the range of the column
		err := r.eachEventBetween(ctx, t, from, to, func(event *compare.Event) { owners[event.Topic] = cmp.Or(owners[event.Topic], t) })
		if err != nil {
			return nil, command.DatabaseError(err)
		}
	}
	delete(owners, "") // that of a rejected row

	resources := routing.EventResources(r.cfg)
	if len(owners) > 0 || highestFirst[0].saved == 0 || slices.Contains(resources, kafkaconn.AnyTopic) {
		return owners, nil
	}
	topics, err := r.Kafka.Topics(ctx)
	for _, topic := range topics {
		isEventTopic := slices.ContainsFunc(resources, func(resource string) bool { return kafkaconn.Covers(resource, topic) })
		if isEventTopic && topic != r.cfg.DeadLetterTopic && !r.cfg.IsStateTopic(topic) {
			owners[topic] = highestFirst[0]
		}
	}
	return owners, command.BrokersError(err)
}

// eachEventBetween visits the event of each row of t whose id is within the bounds.
func (r *recoverer) eachEventBetween(ctx context.Context, t *numberedTable, from, to int64, visit func(*compare.Event)) error {
	collector, err := collect.New(r.cfg, r.Kafka, "", nil)
	if err != nil {
		return err
	}
	db, err := r.Lister(t.name)
	if err != nil {
		return err
	}
	listing := source.Listing{
		FromID:    strconv.FormatInt(from, 10),
		ToID:      strconv.FormatInt(to, 10),
		Columns:   routing.IDColumns(r.cfg),
		Transient: true,
	}
	return db.List(ctx, listing, func(rows []source.Listed) error {
		for i := range rows {
			if !collector.Selects(&rows[i].Row) {
				continue
			}
			event, err := collector.CollectRow(&rows[i])
			if err != nil {
				return err
			}
			visit(&event)
		}
		return nil
	})
}

// lastCommit returns the commit time of the last row before the checkpoint as a record has it, or zero. It is zero too
// if the records' timestamps are not commit times.
func (r *recoverer) lastCommit() time.Time {
	if last := r.state.LastCommit(); last.After(unixEpoch) && !r.hasColumnTimes() {
		return last.Truncate(time.Millisecond)
	}
	return time.Time{}
}

// hasColumnTimes reports whether the application chooses the timestamps of some records.
func (r *recoverer) hasColumnTimes() bool {
	for _, e := range routing.EventSettings(r.cfg) {
		if e.Columns.Timestamp != "" {
			return true
		}
	}
	return false
}

// lacksBounds reports whether an operator's recovery has no tally to say where the unsaved records begin.
func (r *recoverer) lacksBounds() bool { return !r.automatic && !r.state.LastCommit().After(unixEpoch) }

// unsavedExtents returns the parts of the topics that may have unsaved records, each with some earlier ones.
func (r *recoverer) unsavedExtents(ctx context.Context, topics []string) ([]kafkaconn.Extent, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	extents, _, err := r.Kafka.Extents(ctx, topics, time.Time{})
	if err != nil || len(extents) == 0 || r.lacksBounds() {
		return extents, err
	}
	mostUnsaved := int64(r.cfg.Checkpoint.MaxEvents) + int64(r.cfg.BufferEvents)
	later := extents
	if since := r.lastCommit(); since.IsZero() { // they are taken to be spread over the partitions
		mostUnsaved = max(maxIDJump, mostUnsaved/int64(len(extents)))
	} else if later, _, err = r.Kafka.Extents(ctx, topics, since); err != nil {
		return nil, err
	}
	type partition struct {
		topic  string
		number int32
	}
	laterRecords := map[partition]int64{}
	for _, e := range later {
		laterRecords[partition{e.Topic, e.Partition}] = e.Records()
	}
	for i, e := range extents {
		extents[i] = e.From(e.Stable - min(laterRecords[partition{e.Topic, e.Partition}], mostUnsaved) - earlierRecords)
	}
	return extents, nil
}

// withinReach sorts records by id, and returns those whose ids the table's counter can have reached.
func (t *numberedTable) withinReach(records []unsavedRecord) []unsavedRecord {
	slices.SortFunc(records, func(a, b unsavedRecord) int { return cmp.Compare(a.id, b.id) })
	var reachable int
	var steps int64
	previous := t.passed()
	for i, record := range records {
		if record.id-previous > maxIDJump {
			break
		}
		if record.id > previous {
			steps++
			previous = record.id
		}
		if record.id-t.passed() <= maxIDStep*steps {
			reachable = i + 1
		}
	}
	return records[:reachable]
}

// showsOtherProducer reports whether some of the records, which are sorted by id, cannot be those of t. That is so if
// one is older than the checkpoint although its id is not, or if two keys of a connector's only table have the same id.
func (r *recoverer) showsOtherProducer(t *numberedTable, records []unsavedRecord, onlyTable bool) bool {
	lastCommit := r.lastCommit()
	for i, record := range records {
		if record.id > t.saved && record.at.Before(lastCommit) {
			return true
		}
		if onlyTable && i > 0 && record.id == records[i-1].id && record.key != records[i-1].key {
			return true
		}
	}
	return false
}

var errAllSeen = errors.New("every id was found in the log")

// matchWithLog looks for the rows of the unsaved records in the log after the checkpoint.
func (r *recoverer) matchWithLog(ctx context.Context, tables []*numberedTable) error {
	type tableRecord struct {
		*unsavedRecord
		table *numberedTable
	}
	wanted := map[int64][]tableRecord{}
	for _, t := range tables {
		if t.shared { // a row may have the id of another producer's record
			continue
		}
		for i, record := range t.unsaved {
			wanted[record.id] = append(wanted[record.id], tableRecord{&t.unsaved[i], t})
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	collector, err := collect.New(r.cfg, r.Kafka, "", nil)
	if err != nil {
		return err
	}
	logEnd, err := r.DB.Mark(ctx)
	if err != nil {
		return err
	}

	columnTimes := r.hasColumnTimes()
	err = r.DB.Unread(ctx, r.intent.Lost, logEnd, func(rows []source.Row) error {
		for _, row := range rows {
			if !collector.Selects(&row) {
				continue
			}
			event, err := collector.CollectRow(&source.Listed{Row: row})
			if err != nil {
				return err
			}
			id := compare.NumberOf(event.ID)
			wanted[id] = slices.DeleteFunc(wanted[id], func(record tableRecord) bool {
				// A record that is not older than the row is its own, even if the settings have changed since.
				isLater := columnTimes || row.Tx.CommitAt.Truncate(time.Millisecond).After(record.at)
				isEqual := hashOf(event.Key) == record.key && (event.NeedsSchema || hashOf(event.Value) == record.value)
				ownTable := event.Origin.Table == record.table.name
				if ownTable {
					record.table.Reached = max(record.table.Reached, id)
				}
				record.inLog = isEqual || (ownTable && !isLater)
				record.idReused = ownTable && !record.inLog
				return record.inLog || record.idReused
			})
			if len(wanted[id]) == 0 {
				delete(wanted, id)
			}
		}
		if len(wanted) == 0 {
			return errAllSeen
		}
		return nil
	})
	if errors.Is(err, errAllSeen) {
		return nil
	}
	return err
}
