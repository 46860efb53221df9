package lookup

import (
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/database"
)

// settingsLifetime is how long a missing ACL or a topic's cleanup policy is assumed to stay as it is. It is a choice:
// until then a pass spares the requests, and a new grant or policy goes unnoticed. A row without a record makes it
// ask for the policy sooner; see noticeCompaction.
const settingsLifetime = 10 * time.Minute

// errRowsUnreadable distinguishes the database's errors from Kafka's.
var errRowsUnreadable = errors.New("compare rows with their records")

// RowComparer compares the rows that are about to be purged or marked with their records. It is not safe for concurrent
// use.
type RowComparer struct {
	// Thorough makes it search an altered row's whole partition for a replay. That is too much for a periodic job.
	Thorough bool
	// Patience is how long a call waits, beyond markerDelay, for a transaction that may hide a row's record.
	Patience time.Duration
	// LargeObjects, if set, gives the result evidence.OnlyReference to the rows that it recognizes.
	LargeObjects LargeObjects
	// RuledOut, if set, receives each fault that rules out a comparison, once.
	RuledOut func(*fault.Error)

	cfg    *config.Config
	topics collect.Topics
	memory *recordMemory
	tables map[string]*tableState
	causes map[string]bool // that RuledOut has received

	// watermarks has those that the last call has listed, by topic and partition. A topic that does not exist has none.
	watermarks map[string]map[int32]int64
	// stuckAt has the stable offset of each partition in which a transaction has outlasted Patience.
	stuckAt map[kafkaconn.PartitionID]int64

	expires  time.Time       // of the following
	ruledOut map[string]bool // by table
	cleanups map[string]compare.Cleanup
}

// tableState is what earlier calls have learned about a table.
type tableState struct {
	// delay is how much later than its row's creation time the last record was stamped. It makes up for time zones and
	// backdated rows.
	delay time.Duration
	// delayKnown means that a record has shown the delay, or that a search of whole topics has found none to show it.
	delayKnown bool
	// allEqual means that each row of the last comparison had a record with the same bytes; see findEqual.
	allEqual bool
	// idsRise means that a partition's later records are taken to have higher ids, if those are integers.
	idsRise bool
	// inVain counts the optional rows for which no record was found, since one was.
	inVain int
	// kept has the altered and missing rows. Every sweep asks about them again.
	kept map[contents]keptRow
	// ends has the end of each partition at the last search for their replays.
	ends map[kafkaconn.PartitionID]int64
}

// contents identifies a row as it is now.
type contents struct {
	eventHash
	value uint64
}

// keptRow is what the topics showed about a row.
type keptRow struct {
	record   evidence.Record
	offset   int64     // of the record that differs, or -1
	otherKey *recordAt // see rowSearch.otherKeys
}

// NewRowComparer returns a RowComparer. It does not connect.
func NewRowComparer(c *config.Config, topics collect.Topics) *RowComparer {
	memory := &recordMemory{seed: maphash.MakeSeed(), partitions: map[memoryKey]*partitionMemory{}}
	return &RowComparer{
		cfg: c, topics: topics, memory: memory,
		tables: map[string]*tableState{}, causes: map[string]bool{}, stuckAt: map[kafkaconn.PartitionID]int64{},
	}
}

// Reset discards all that earlier calls have learned about the topics. A recovery may since have recreated a topic, or
// published the rows that were missing.
func (c *RowComparer) Reset() {
	c.Forget()
	clear(c.tables)
	clear(c.stuckAt)
	c.expires = time.Time{}
}

// CheckColumns returns a fault if a RowComparer could not read the published columns of a table.
func CheckColumns(ctx context.Context, c *config.Config, table database.MaintainedTable) error {
	names, err := routing.MappedColumns(c, table.Table())
	if err != nil {
		return err
	}
	return table.CheckReadable(ctx, names)
}

// Compare implements maintenance.CompareFunc. Purging and marking need no right to read the event topics or the
// payloads. So wherever the set-up rules out a comparison, the result is evidence.NotSearched rather than an error.
func (c *RowComparer) Compare(ctx context.Context, table database.MaintainedTable, rows []database.Candidate, optional func(row int, topic string) bool) ([]evidence.Sighting, error) {
	s := c.newSearch(table, rows, optional)
	remembered := maps.Clone(c.cleanups)
	if err := s.runUnlessRuledOut(ctx); err != nil {
		return nil, err
	}
	if s.noticeCompaction(ctx, remembered) {
		clear(s.state.kept) // it now has those rows as missing
		return c.Compare(ctx, table, rows, optional)
	}
	seen := make([]evidence.Sighting, len(rows))
	for i := range seen {
		seen[i] = evidence.Sighting{Record: s.records[i], Location: s.locations[i], KeyUpdated: s.otherKeys[i] != nil}
	}
	return seen, nil
}

// noticeCompaction asks again for the remembered policy of each topic that lacks a record, and reports whether one has
// become compacted. Kafka may remove records within seconds of that, and they would be noted as lost.
func (s *rowSearch) noticeCompaction(ctx context.Context, remembered map[string]compare.Cleanup) (noticed bool) {
	for i, record := range s.records {
		topic := s.locations[i].Topic
		cleanup, isRemembered := remembered[topic]
		if !isRemembered || cleanup != compare.NotCompacting || (record != evidence.Absent && record != evidence.Overdue) {
			continue
		}
		delete(remembered, topic)
		if s.topics.Cleanup(ctx, topic) == compare.Compacting {
			s.cleanups[topic], noticed = compare.Compacting, true
		}
	}
	return noticed
}

func (c *RowComparer) newSearch(table database.MaintainedTable, rows []database.Candidate, optional func(int, string) bool) *rowSearch {
	if time.Now().After(c.expires) {
		c.expires = time.Now().Add(settingsLifetime)
		c.ruledOut = map[string]bool{}
		c.cleanups = map[string]compare.Cleanup{}
	}
	c.watermarks = map[string]map[int32]int64{}
	name := table.Table().String()
	if time.Now().After(c.memory.expires) {
		c.memory.forget()
	}
	if c.tables[name] == nil {
		c.tables[name] = &tableState{idsRise: c.cfg.HasOneTable(), kept: map[contents]keptRow{}, ends: map[kafkaconn.PartitionID]int64{}}
	}
	return &rowSearch{
		RowComparer: c,
		table:       table,
		state:       c.tables[name],
		rows:        rows,
		ignores:     optional,
		optional:    make([]bool, len(rows)),
		records:     make([]evidence.Record, len(rows)),
		locations:   make([]evidence.Location, len(rows)),
		events:      make([]*wanted, len(rows)),
		numbers:     map[int]uint32{},
		otherKeys:   map[int]*recordAt{},
		firstEnds:   collect.FirstEnds{},
		rowsPerRead: maxRowsPerRead,
	}
}

func (s *rowSearch) runUnlessRuledOut(ctx context.Context) error {
	name := s.table.Table().String()
	if !s.cfg.PublishesToKafka() || s.ruledOut[name] {
		return s.findReferences(ctx)
	}
	err := s.run(ctx)
	switch {
	case errors.Is(err, errRowsUnreadable):
		return err
	case fault.ExitCode(err) == fault.ExitConfig:
		s.ruledOut[name] = true
		if cause := fault.As(err); s.RuledOut != nil && !s.causes[cause.Summary()] {
			s.causes[cause.Summary()] = true
			s.RuledOut(cause)
		}
		return s.findReferences(ctx)
	case err != nil:
		return err
	}
	return s.confirmReferences(ctx)
}
