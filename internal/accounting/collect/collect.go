// Package collect prepares the two inputs of package compare, with which verify and recover find the outbox rows that
// Kafka lacks. A row cannot be compared with a record directly, because publishing transforms it.
//
// A caller takes three steps with one [Collector]:
//
//  1. [Collector.CollectRow] routes each row as the connector would. The result is an event: the topic, key and value
//     that the row's record should have.
//  2. [Collector.Topics] and [Collector.Oldest] then say which extents of Kafka can hold those records.
//  3. [Collector.AddRecords] reads the records, and extracts what can be compared with an event. For some of a
//     table's rows, [Collector.FindRecords] reads only the records near them.
//
// A table's format says where its records have the event id, and which parts of them a row cannot predict.
package collect

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// UnknownTotal is the total of a progress report if the number of items is not known.
const UnknownTotal = 0

// A ProgressFunc receives what is being read and how much of it is done. total may be UnknownTotal.
type ProgressFunc = func(what string, done, total int64)

// Collector converts rows and records for one comparison. It is not safe for concurrent use.
type Collector struct {
	cfg    *config.Config
	topics Topics

	progress ProgressFunc // may be nil
	reading  string       // what done counts
	done     int64

	partitioner partitioner.Partitioner
	router      *transform.Router
	subjectOf   func(source.Row) string // returns the Schema Registry subject
	messages    []sink.Message          // scratch space
	record      compare.Record          // scratch space
	table       *source.Table           // of the previous row
	tableName   string                  // caches table.String()
	format      *recordFormat           // of table
	payloadOf   *source.Table           // the last one that HasEmptyPayload was asked about
	payload     int                     // its payload column, or -1
	instants    map[string]bool         // caches holdsInstants

	oldest time.Time            // oldest record timestamp among the listed rows
	times  database.KeyRangeSet // the likely timestamps of their records, in Unix seconds

	cleanups map[string]compare.Cleanup     // by topic
	growths  map[string]*partitioner.Growth // by topic

	formats []*recordFormat            // the default format, then one for each of cfg.TableOverrides
	byTopic map[string][]*recordFormat // formats of the rows listed for each topic
}

// New returns a Collector. idLocation is header:NAME, json:$.path, or "" for where outboxd puts a record's id.
func New(cfg *config.Config, topics Topics, idLocation string, progress ProgressFunc) (*Collector, error) {
	c := &Collector{
		cfg:         cfg,
		topics:      topics,
		progress:    progress,
		partitioner: partitioner.Named(cfg.Kafka.Partitioner),
		formats:     []*recordFormat{newRecordFormat(&cfg.Event, idLocation)},
		instants:    map[string]bool{},
		cleanups:    map[string]compare.Cleanup{},
		byTopic:     map[string][]*recordFormat{},
	}
	for i := range cfg.TableOverrides {
		c.formats = append(c.formats, newRecordFormat(&cfg.TableOverrides[i].Event, idLocation))
	}

	var err error
	c.subjectOf, err = routing.SubjectFinder(cfg)
	if err != nil {
		return nil, err
	}
	c.router, err = routing.NewRouter(cfg)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// PublishesTombstones reports whether a row of some table can delete its key.
func (c *Collector) PublishesTombstones() bool {
	return slices.ContainsFunc(c.formats, func(f *recordFormat) bool { return f.settings.TombstoneOnEmpty })
}

// CountProgress counts one item of what is being read, and reports the progress now and then.
func (c *Collector) CountProgress(what string, total int64) {
	if what != c.reading {
		c.reading = what
		c.done = 0
	}
	c.done++
	if c.progress != nil && (c.done%1000 == 0 || c.done == total) {
		c.progress(what, c.done, total)
	}
}
