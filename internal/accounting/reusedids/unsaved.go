package reusedids

import (
	"cmp"
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// An unsavedRecord has a higher id than the checkpoint accounts for. The connector may have published it after its
// last save.
type unsavedRecord struct {
	id         int64
	at         time.Time
	key, value uint64 // hashes

	inLog    bool // the log has its row
	idReused bool // the log has another row of its table with its id
}

var recordSeed = maphash.MakeSeed()

func hashOf(b []byte) uint64 { return maphash.Bytes(recordSeed, b) }

// readUnsaved finds the unsaved records of the tables. tablesOf has, by topic, the tables that are already known to be
// published there. It may be nil.
//
// A record names neither its table nor its producer, so this takes three steps: it chooses the topics, reads their
// ends, and keeps the records whose ids continue a table's own.
func (c *Checker) readUnsaved(ctx context.Context, tables []*numberedTable, tablesOf map[string]map[string]bool) error {
	collector, err := collect.New(c.Config, c.Kafka, "", nil)
	if err != nil {
		return err
	}
	if len(tables) == 0 || collector.CheckIDLocation() != nil {
		return nil //nolint:nilerr // consumers cannot deduplicate by an id that the records lack
	}
	owners, err := c.findTopics(ctx, tables, tablesOf)
	if err != nil {
		return err
	}
	extents, err := c.topicEnds(ctx, slices.Sorted(maps.Keys(owners)))
	if err != nil {
		return command.BrokersError(err)
	}

	records := map[*numberedTable][]unsavedRecord{}
	err = c.Kafka.ReadRetained(ctx, extents, func(raw *kafkaconn.Record) error {
		record := collector.ParseRecord(raw)
		t, id := owners[record.Topic], compare.NumberOf(record.ID)
		from := t.saved
		if c.readsWholeTopics() {
			from = t.Reached
		}
		// Some lower ids are kept too, because they can reveal another producer.
		if !record.Replay && id > max(0, from-maxIDJump) {
			records[t] = append(records[t], unsavedRecord{id: id, at: record.At, key: hashOf(record.Key), value: hashOf(record.Value)})
		}
		return nil
	}, func(kafkaconn.Extent) {})
	if err != nil {
		return command.BrokersError(err)
	}

	for t, all := range records {
		near := t.nearCounter(all)
		t.hasOtherProducer = c.showsOtherProducer(t, near, len(tables) == 1)
		t.unsaved = slices.DeleteFunc(near, func(record unsavedRecord) bool { return record.id <= t.saved })
	}
	return nil
}

// A counter skips ids, as after a rollback or a crash, but not many. So a record is taken for a table's own only if the
// ids that lead to it are at most maxIDStep apart on average, and never more than maxIDJump.
//
// Neither number is measured; both are far above the 32 ids that a Postgres sequence skips in a crash. Within them,
// another producer's record can stop a sound failover, unless showsOtherProducer notices it. Beyond them, an undone
// event goes unnoticed. That is the lesser risk: a counter that was raised to a foreign id could collide with that
// producer, or overflow its column.
const (
	maxIDStep = 100
	maxIDJump = 1000
)

// nearCounter sorts records by id, and returns those whose ids the table's counter can have reached.
//
// Say that the highest known id is 60. Of the ids 61, 62, 500 and 9000, it returns 61 and 62: three steps do not lead as
// far as 500, and 9000 is a jump. With 501 and 502 as well, five steps do, and it returns all but 9000.
func (t *numberedTable) nearCounter(records []unsavedRecord) []unsavedRecord {
	slices.SortFunc(records, func(a, b unsavedRecord) int { return cmp.Compare(a.id, b.id) })
	start := t.highestKnown()
	previous, steps, reachable := start, int64(0), 0
	for i, record := range records {
		if record.id-previous > maxIDJump {
			break
		}
		if record.id > previous {
			steps++
			previous = record.id
		}
		if record.id-start <= maxIDStep*steps {
			reachable = i + 1
		}
	}
	return records[:reachable]
}

// showsOtherProducer reports whether some of the records, which are sorted by id, cannot be those of t.
func (c *Checker) showsOtherProducer(t *numberedTable, records []unsavedRecord, onlyTable bool) bool {
	lastCommit := c.lastCommit()
	for i, record := range records {
		// The checkpoint would account for an event of ours that is older than its last commit.
		if record.id > t.saved && record.at.Before(lastCommit) {
			return true
		}
		// One table gives an id to one row, which has one key.
		if onlyTable && i > 0 && record.id == records[i-1].id && record.key != records[i-1].key {
			return true
		}
	}
	return false
}

// lastCommit returns the commit time of the last row before the checkpoint as a record has it, or zero. It is zero too
// if the records' timestamps are not commit times.
func (c *Checker) lastCommit() time.Time {
	if !c.hasTally() || c.hasColumnTimes() {
		return time.Time{}
	}
	return c.State.LastCommit().Truncate(time.Millisecond)
}

func (c *Checker) hasTally() bool { return c.State.LastCommit().UnixMicro() > 0 }

func (c *Checker) readsWholeTopics() bool { return c.Patient && !c.hasTally() }

// hasColumnTimes reports whether the application chooses the timestamps of some records.
func (c *Checker) hasColumnTimes() bool {
	return slices.ContainsFunc(routing.EventSettings(c.Config), func(e config.Event) bool { return e.Columns.Timestamp != "" })
}
