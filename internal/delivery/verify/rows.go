package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

const (
	// Topics are read as a whole if they have at most smallTopics records, and recordsPerRow for each row.
	smallTopics   = 50_000
	recordsPerRow = 4
	// wholeTopics is the margin of a search that has no bounds.
	wholeTopics time.Duration = 0
	// markerDelay is the time that the brokers get to write the markers of a transaction that has just committed.
	markerDelay = 500 * time.Millisecond
	// readTimeout ends the reading of rows when the server has stopped responding.
	readTimeout = 5 * time.Minute
	// settingsLifetime is how long a missing ACL or a topic's cleanup policy is assumed to stay as it is.
	settingsLifetime = 10 * time.Minute
	// maxUnmatched limits the memory for rows whose search is continued.
	maxUnmatched = 100_000
)

// margins are how far before and after the rows' creation times the successive searches look.
var margins = []time.Duration{5 * time.Second, 5 * time.Minute, 27 * time.Hour, wholeTopics}

// errNoTemporaryFiles marks a failure to begin a comparison, as on a read-only file system.
var errNoTemporaryFiles = errors.New("a comparison needs a writable directory at /tmp or in TMPDIR")

// errColumnHidden marks a published column that the user who purges and marks rows may not read.
var errColumnHidden = errors.New("the database user may not read a published column")

// errRowsUnreadable distinguishes the database's errors from Kafka's.
var errRowsUnreadable = errors.New("compare rows with their records")

// RowComparer compares the rows that are about to be purged or marked with their records, by the rules of Run.
//
// The topics may hold a week of records, and the rows a few seconds of them. So it first reads the records of the rows'
// own time, and looks further only for the rows that it has not found there.
//
// It is not safe for concurrent use.
type RowComparer struct {
	cfg    *config.Config
	topics collect.Topics

	// delays has, by table, how much later than its row's creation time the last record was stamped. It makes up for
	// time zones, backdated rows and outages.
	delays map[string]time.Duration
	// unmatched has the rows that large topics were searched for in vain. Such rows are kept, and so compared again at
	// every sweep, which then reads only the newer records.
	unmatched map[rowKey]failedSearch

	expires   time.Time        // of the following
	obstacles map[string]error // by table
	cleanups  map[string]compare.Cleanup
}

type rowKey struct{ table, id string }

// failedSearch is what the topics showed about a row, up to ends.
type failedSearch struct {
	record evidence.Record
	ends   offsets
}

type offsets map[partition]int64

type partition struct {
	topic  string
	number int32
}

// NewRowComparer returns a RowComparer. It does not connect.
func NewRowComparer(c *config.Config) *RowComparer {
	return &RowComparer{
		cfg:       c,
		topics:    collect.ConnectTopics(c),
		delays:    map[string]time.Duration{},
		unmatched: map[rowKey]failedSearch{},
	}
}

// Obstacle returns why the rows of a table could not be compared, or nil.
func (c *RowComparer) Obstacle(table string) error { return c.obstacles[table] }

// Compare implements maintenance.CompareFunc. Purging and marking need no right to read the event topics or the
// payloads. So wherever the set-up rules out a comparison, the result is evidence.NotSearched rather than an error.
func (c *RowComparer) Compare(ctx context.Context, table source.MaintainedTable, rows []source.Candidate) ([]evidence.Record, error) {
	if time.Now().After(c.expires) {
		c.expires = time.Now().Add(settingsLifetime)
		c.obstacles = map[string]error{}
		c.cleanups = map[string]compare.Cleanup{}
	}
	records := make([]evidence.Record, len(rows))
	name := table.Table().String()
	if c.cfg.Sink != "kafka" || c.obstacles[name] != nil {
		return records, nil //nolint:nilerr // the obstacle is that of an earlier call
	}

	s := &rowSearch{RowComparer: c, table: table, rows: rows, records: records}
	err := s.run(ctx)
	if errors.Is(err, errRowsUnreadable) {
		return nil, err
	}
	if errors.Is(err, errNoTemporaryFiles) || errors.Is(err, errColumnHidden) || fault.ExitCode(err) == fault.ExitConfig {
		c.obstacles[name] = err
		return records, nil
	}
	return records, err
}

// rowSearch is one call of RowComparer.Compare.
type rowSearch struct {
	*RowComparer
	table   source.MaintainedTable
	rows    []source.Candidate
	records []evidence.Record // the result for each row
	open    []int             // the indexes of the rows that a wider search may still find
	from    offsets           // where a search begins; nil unless it continues earlier ones
	ends    offsets           // of the topics at the last search
}

func (s *rowSearch) key(i int) rowKey { return rowKey{s.table.Table().String(), string(s.rows[i].ID)} }

func (s *rowSearch) run(ctx context.Context) error {
	for i := range s.rows {
		s.open = append(s.open, i)
	}
	if err := s.search(ctx, margins[0]); err != nil {
		return err
	}
	if err := s.continueFailedSearches(ctx); err != nil || len(s.open) == 0 {
		return err
	}
	for _, margin := range margins[1:] {
		// A row whose own record differs can still match a replay, which may be anywhere.
		lacksRecord := func(i int) bool { return s.records[i] != evidence.Differs }
		if margin != wholeTopics && !slices.ContainsFunc(s.open, lacksRecord) {
			continue
		}
		if err := s.search(ctx, margin); err != nil || len(s.open) == 0 {
			return err
		}
	}
	// The remaining records are behind an open transaction.
	if err := retry.Sleep(ctx, markerDelay); err != nil {
		return err
	}
	return s.search(ctx, wholeTopics)
}

// continueFailedSearches settles the open rows that are in s.unmatched, by the records that were written since.
func (s *rowSearch) continueFailedSearches(ctx context.Context) error {
	var known, others []int
	var from offsets
	for _, i := range s.open {
		earlier, ok := s.unmatched[s.key(i)]
		if !ok {
			others = append(others, i)
			continue
		}
		known = append(known, i)
		if from == nil {
			from = maps.Clone(earlier.ends)
		}
		for p := range from {
			from[p] = min(from[p], earlier.ends[p])
		}
	}
	if len(known) == 0 {
		return nil
	}

	s.open, s.from = slices.Clone(known), from
	err := s.search(ctx, wholeTopics)
	s.open, s.from = others, nil
	if err != nil {
		return err
	}
	for _, i := range known {
		key := s.key(i)
		if s.records[i] == evidence.Present {
			delete(s.unmatched, key)
			continue
		}
		s.records[i] = s.unmatched[key].record
		s.unmatched[key] = failedSearch{record: s.records[i], ends: s.ends}
	}
	return nil
}

// noteFailedSearches adds the open rows that must be kept to s.unmatched, after a search of the whole topics.
func (s *rowSearch) noteFailedSearches() {
	for _, i := range s.open {
		if evidence.Objection(s.records[i], source.NotMember) != "" && len(s.unmatched) < maxUnmatched {
			s.unmatched[s.key(i)] = failedSearch{record: s.records[i], ends: s.ends}
		}
	}
}

// search compares the open rows with the records within margin of their creation times, and updates s.open.
func (s *rowSearch) search(ctx context.Context, margin time.Duration) error {
	excerpt := newExcerpt(s.topics, s.cleanups)
	collector, err := collect.New(s.cfg, excerpt, "", nil)
	if err != nil {
		return err
	}
	excerpt.parse = collector.ParseRecord
	comparison, err := compare.New(compare.Options{Excerpts: true, Encode: collector.EncodeFunc(ctx)})
	if err != nil {
		return fmt.Errorf("%w: %w", errNoTemporaryFiles, err)
	}
	defer comparison.Close()
	if err := s.addRows(ctx, collector, comparison, excerpt); err != nil {
		return err
	}

	extents, missing, err := s.topics.Extents(ctx, collector.Topics(), time.Time{})
	if err != nil {
		return err
	}
	name := s.table.Table().String()
	s.ends = offsets{}
	for i, e := range extents {
		p := partition{e.Topic, e.Partition}
		s.ends[p] = e.Stable
		extents[i] = e.From(s.from[p])
	}
	if countRecords(extents) <= smallTopics+recordsPerRow*int64(len(s.open)) {
		margin = wholeTopics
		excerpt.unfiltered = true
	}
	if margin != wholeTopics {
		since := excerpt.oldest.Add(s.delays[name] - margin)
		until := excerpt.newest.Add(s.delays[name] + margin)
		extents, err = extentsBetween(ctx, s.topics, collector.Topics(), since, until)
		if err != nil {
			return err
		}
	}
	if err := collector.AddRecords(ctx, extents, missing, comparison); err != nil {
		return err
	}
	if excerpt.anySeen {
		s.delays[name] = excerpt.delay
	}
	if _, err := comparison.Compare(s); err != nil {
		return err
	}

	if margin == wholeTopics && s.from == nil && !excerpt.unfiltered {
		s.noteFailedSearches()
	}

	// A search of a whole compacted topic would be repeated for nearly every row, and would excuse the absence anyway.
	compacted := margin > margins[0] && excerpt.allCompacted(collector.Topics())
	s.open = slices.DeleteFunc(s.open, func(i int) bool {
		switch record := s.records[i]; {
		case margin == wholeTopics:
			return record != evidence.Hidden
		case record == evidence.Present, record == evidence.MayBeGone, !excerpt.hasRow[i]:
			return true
		case record != evidence.Differs: // an excerpt cannot show that a record is absent
			s.records[i] = evidence.NotSearched
			return compacted
		}
		return false // a later record may be equal, as after a replay
	})
	return nil
}

// addRows reads the open rows and adds their events. An event's rank is the index of its row.
func (s *rowSearch) addRows(ctx context.Context, collector *collect.Collector, comparison *compare.Comparison, excerpt *excerpt) error {
	reader, ok := s.table.(capability.RowReader)
	if !ok {
		return fmt.Errorf("the values of %s cannot be read", s.table.Table())
	}
	columns, err := components.MappedColumns(s.cfg, s.table.Table())
	if err != nil {
		return err
	}
	indexes := make([]int, len(columns))
	for i, name := range columns {
		indexes[i] = s.table.Table().Column(name)
	}
	rows := make([]source.Candidate, len(s.open))
	for i, index := range s.open {
		rows[i] = s.rows[index]
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var eventErr error // kept apart from the errors of the query
	err = reader.ReadRows(ctx, rows, columns, func(i int, row *source.Row) error {
		if eventErr != nil {
			return nil //nolint:nilerr // it is returned after the query
		}
		for _, column := range indexes {
			if row.Values[column].State == source.Absent {
				eventErr = fmt.Errorf("%w: %s", errColumnHidden, row.Table.Columns[column].Name)
				return nil
			}
		}
		row.Tx.CommitAt = rows[i].Created
		var event compare.Event
		event, eventErr = collector.CollectRow(&source.Listed{Row: *row, Made: rows[i].Created, Rank: int64(s.open[i])})
		if eventErr == nil && event.Rejection == "" {
			excerpt.want(s.open[i], &event)
			eventErr = comparison.AddEvent(&event)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errRowsUnreadable, err)
	}
	return eventErr
}

// Found implements compare.Statuses.
func (s *rowSearch) Found(row evidence.Row) { s.records[row.Rank] = evidence.Present }

// WasPassedOver implements compare.Statuses.
func (s *rowSearch) WasPassedOver(evidence.Row) bool { return false }

// Absent implements compare.Statuses.
func (s *rowSearch) Absent(row evidence.Row, record evidence.Record) evidence.Verdict {
	s.records[row.Rank] = record
	return evidence.Verdict{Status: evidence.Delivered}
}

func countRecords(extents []kafkaconn.Extent) (n int64) {
	for _, e := range extents {
		n += e.Records()
	}
	return n
}
