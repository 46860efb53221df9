package reusedids

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A numberedTable is a table with integer ids. Its counter has passed the id Reached, unless it is Hidden from this user.
type numberedTable struct {
	database.IDCounter
	name  string
	saved int64 // the highest id before the checkpoint, or 0

	unsaved          []unsavedRecord // from readUnsaved, sorted by id
	hasOtherProducer bool            // some of those may be another producer's

	// rowAhead is the highest published id that has a row although the counter has not reached it, or 0. The
	// application then draws its ids elsewhere, unless the rows were copied without their counter. findRowsAhead sets it.
	rowAhead int64
}

func (c *Checker) readCounters(ctx context.Context, tables map[string]*source.Table) (numbered []*numberedTable, _ error) {
	var columns []database.IDColumn
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		t := tables[name]
		id := routing.CountedColumns(c.Config)(t).ID
		if i := t.Column(id); i >= 0 && t.Columns[i].Kind == source.Number {
			columns = append(columns, database.IDColumn{Table: t, Name: id})
		}
	}
	if len(columns) == 0 {
		return nil, nil
	}
	counters, err := c.DB.IDCounters(ctx, columns)
	for i, counter := range counters {
		name := columns[i].Table.String()
		numbered = append(numbered, &numberedTable{IDCounter: counter, name: name, saved: c.State.HighestID(name)})
	}
	return numbered, command.DatabaseError(err)
}

// highestKnown returns the highest id that the table is known to have had, on this server or before the checkpoint.
func (t *numberedTable) highestKnown() int64 { return max(t.saved, t.Reached) }

// isCertainlyBehind reports whether the counter is seen to be behind an id, and no row suggests that ids come from another.
func (t *numberedTable) isCertainlyBehind(id int64) bool { return t.IsBehind(id) && t.rowAhead == 0 }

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

// findRowsAhead sets rowAhead in the tables whose counter is behind a published id. It reads no other table.
func (c *Checker) findRowsAhead(ctx context.Context, tables []*numberedTable) error {
	for _, t := range tables {
		published := max(t.saved, t.highestUndone())
		if t.Hidden || published <= t.Reached {
			continue
		}
		err := c.eachEventBetween(ctx, t, max(t.saved, t.Reached+1), published, func(event *compare.Event) {
			t.rowAhead = max(t.rowAhead, compare.NumberOf(event.ID))
		})
		if err != nil {
			return command.DatabaseError(err)
		}
	}
	return nil
}

func (c *Checker) eachEventBetween(ctx context.Context, t *numberedTable, from, to int64, visit func(*compare.Event)) error {
	collector, err := collect.New(c.Config, c.Kafka, "", nil)
	if err != nil {
		return err
	}
	db, err := c.Lister(t.name)
	if err != nil {
		return err
	}
	listing := database.Listing{
		FromID:    strconv.FormatInt(from, 10),
		ToID:      strconv.FormatInt(to, 10),
		Columns:   routing.IDColumns(c.Config),
		Transient: true,
	}
	return db.List(ctx, listing, func(rows []database.Listed) error {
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
