package lookup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// ShortTopics returns the topics that are short of their ends, among those in which the rows of the last call of Compare
// may belong. That call has listed their high watermarks, so a request is sent only to confirm a loss. If the set-up has
// ruled out the comparison, it lists those of every topic in ends.
func (c *RowComparer) ShortTopics(ctx context.Context, table database.MaintainedTable, rows []database.Candidate, ends evidence.Ends) ([]sink.Shortfall, error) {
	if !c.ruledOut[table.Table().String()] {
		suspects := maps.Clone(ends)
		maps.DeleteFunc(suspects, func(topic string, ends []int64) bool { return !c.looksShort(topic, ends) })
		if len(suspects) == 0 {
			return nil, nil
		}
		return c.AllShortTopics(ctx, suspects)
	}

	var readErr error
	withRows := sync.OnceValue(func() (topics map[string]bool) {
		topics, readErr = c.topicsOf(ctx, table, rows)
		return topics
	})
	short, err := c.topics.ShortTopics(ctx, ends, func(topic string) bool { return withRows()[topic] })
	return short, errors.Join(err, readErr)
}

// AllShortTopics is ShortTopics for every topic in ends, whether or not it has rows.
func (c *RowComparer) AllShortTopics(ctx context.Context, ends evidence.Ends) ([]sink.Shortfall, error) {
	return c.topics.ShortTopics(ctx, ends, func(string) bool { return true })
}

// looksShort reports whether the last call of Compare has seen a topic below its ends.
func (c *RowComparer) looksShort(topic string, ends []int64) bool {
	watermarks, wasListed := c.watermarks[topic]
	for partition, end := range ends {
		if wasListed && watermarks[int32(partition)] < end {
			return true
		}
	}
	return false
}

// noteWatermarks remembers what a search has listed, for looksShort.
func (c *RowComparer) noteWatermarks(search *recordSearch) {
	for _, name := range search.missing {
		c.watermarks[name] = nil
	}
	for name, t := range search.topics {
		if len(t.partitions) > 0 {
			c.watermarks[name] = map[int32]int64{}
		}
		for _, p := range t.partitions {
			c.watermarks[name][p.Partition] = p.End
		}
	}
}

// topicsOf returns the topics in which some rows belong. It returns none if their columns may not be read.
func (c *RowComparer) topicsOf(ctx context.Context, table database.MaintainedTable, rows []database.Candidate) (map[string]bool, error) {
	if err := CheckColumns(ctx, c.cfg, table); fault.ExitCode(err) == fault.ExitConfig {
		return nil, nil //nolint:nilnil // documented
	} else if err != nil {
		return nil, err
	}
	names, err := routing.MappedColumns(c.cfg, table.Table())
	if err != nil {
		return nil, err
	}
	collector, err := collect.New(c.cfg, c.topics, "", nil)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	topics := map[string]bool{}
	for batch := range slices.Chunk(rows, maxRowsPerRead) {
		err := table.ReadRows(ctx, batch, names, func(_ int, row *source.Row) error {
			topic, err := collector.TopicOf(row)
			topics[topic] = true
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("find the topics of the rows: %w", err)
		}
	}
	return topics, nil
}

// Forget discards the records that earlier calls have fetched. A topic that has lost some may have regained its length.
func (c *RowComparer) Forget() { clear(c.memory.partitions) }
