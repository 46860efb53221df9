package reusedids

import (
	"cmp"
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source/database"
)

// Rows collects, from a recovery's comparison, the signs that new rows have the ids of published events.
type Rows struct {
	// From has, by table, an id from which on the new rows are known to have such ids. It may be nil.
	From map[string]int64

	tables map[string]*tableRows
}

// An Unsent is a row with an integer id that has no record.
type Unsent struct {
	evidence.IDUse
	Table   string
	Created int64 // as in evidence.Traits
	Due     bool  // the recovery would publish it
	// Replaces means that the table seems to have been emptied or restored since its id was read.
	Replaces bool
	// MayBeRedated means that it may be an old row whose creation time was updated.
	MayBeRedated bool
	// SharesID means that its topic has a record with its id and other contents. OtherEvent means that this is not the
	// row's own record, from before an update.
	SharesID, OtherEvent bool
}

// A sign is how well a row shows that its id was published.
type sign int

const (
	noSign sign = iota
	// redatedID means that the id was read, but perhaps for this row. It was not if the table has the id twice.
	redatedID
	// sharedID means that Kafka has the id. The record may be another producer's, unless a failover has undone it.
	sharedID
	// lowID means that the id is among the published ones. It may fill a gap if the ids come from pools.
	lowID
	publishedID
)

type tableRows struct {
	lastDelivered int64
	lastOld       int64 // the highest id of a row that is dated like an earlier event

	// These describe the new rows that may have published ids.
	first, last, count int64
	shown              [publishedID + 1]int64 // the lowest id with each sign, or 0
	firstCreated       int64                  // their earliest evidence.Traits.Created, or 0
}

func (r *Rows) table(name string) *tableRows {
	t := r.tables[name]
	if t == nil {
		if r.tables == nil {
			r.tables = map[string]*tableRows{}
		}
		t = &tableRows{}
		r.tables[name] = t
	}
	return t
}

func lowest(a, b int64) int64 { return min(cmp.Or(a, b), b) }

// AddDelivered adds a row that has a record. All of them must precede the first call of AddUnsent.
func (r *Rows) AddDelivered(table string, use evidence.IDUse) {
	t := r.table(table)
	t.lastDelivered = max(t.lastDelivered, use.ID)
	if use.Age != evidence.NewRow {
		t.lastOld = max(t.lastOld, use.ID)
	}
}

// AddUnsent adds a row, and reports whether From shows that it is a new event.
func (r *Rows) AddUnsent(row Unsent) (isKnown bool) {
	t := r.table(row.Table)
	if row.Age == evidence.OldRow {
		t.lastOld = max(t.lastOld, row.ID)
		return false
	}
	from := r.From[row.Table]
	isKnown = from > 0 && from <= row.ID && row.ID <= row.Highest
	// Without a creation time, only its place can show that a row is new.
	isNew := row.Due && (row.Age == evidence.NewRow || (row.Created == 0 && row.ID > t.lastDelivered))
	mayBePublished := row.SharesID || (row.Age == evidence.NewRow && row.Overlap != evidence.IDAbove)

	found := publishedID
	if !isKnown {
		if !isNew || !mayBePublished {
			return false
		}
		found = row.sign()
	}
	t.first, t.last = lowest(t.first, row.ID), max(t.last, row.ID)
	t.count++
	if row.Created != 0 {
		t.firstCreated = lowest(t.firstCreated, row.Created)
	}
	t.shown[found] = lowest(t.shown[found], row.ID)
	return isKnown
}

func (row *Unsent) sign() sign {
	isNew := row.Age == evidence.NewRow && (!row.MayBeRedated || row.OtherEvent)
	switch {
	case isNew && row.Overlap == evidence.IDTaken, row.Replaces && row.OtherEvent:
		return publishedID
	case isNew && row.Overlap == evidence.IDRewound, isNew && row.Overlap == evidence.IDAmong && (row.Replaces || row.SharesID):
		return lowID
	case row.OtherEvent:
		return sharedID
	case row.Age == evidence.NewRow && row.Overlap == evidence.IDTaken:
		return redatedID
	}
	return noSign
}

func (t *tableRows) isCertain(found Findings) bool {
	return t.shown[publishedID] > 0 || (t.shown[redatedID] > 0 && found.RepeatsIDs)
}

// Reused describes the tables in which new rows have the ids of published events.
type Reused struct {
	From  map[string]int64 // by table, the lowest such id
	Found []string         // a clause for each table

	statements []string
}

// FindReused decides about the rows of a comparison. It considers only the tables whose published ids come from a counter.
func (c *Checker) FindReused(ctx context.Context, found Findings, rows *Rows) (reused Reused, _ error) {
	anySign := false
	for _, t := range rows.tables {
		anySign = anySign || t.isCertain(found) || t.shown[lowID] > 0 || (t.shown[sharedID] > 0 && found.OtherServer)
	}
	if !anySign || c.Config.PublishesReusedIDs() {
		return reused, nil
	}
	tables, err := c.readPublished(ctx, found)
	if err != nil {
		return reused, err
	}

	reused.From = map[string]int64{}
	for _, t := range tables {
		seen := rows.tables[t.name]
		if seen == nil || !t.Exists() || routing.PublishedIDColumn(c.Config, found.Tables[t.name]) == "" {
			continue
		}
		undone := int64(0)
		if !t.hasOtherProducer {
			undone = t.highestUndone()
		}
		isUndone := 0 < seen.shown[sharedID] && seen.shown[sharedID] <= undone
		if !seen.isCertain(found) && (seen.shown[lowID] == 0 || t.Pooled) && !isUndone {
			continue
		}

		renumbering := database.Renumbering{From: seen.first, Published: max(t.saved, undone, seen.last)}
		if seen.lastOld >= seen.first && seen.firstCreated != 0 {
			table := found.Tables[t.name]
			renumbering.LastOld = seen.lastOld
			renumbering.Created = routing.CountedColumns(c.Config)(table).Created
			renumbering.Since = evidence.CreationText(seen.firstCreated)
		}
		reused.From[t.name] = seen.first
		reused.Found = append(reused.Found, fmt.Sprintf(
			"%d new rows of %s, from the id %d on, have the ids of published events, so consumers that deduplicate would discard them", seen.count, t.name, seen.first))
		for _, statement := range t.Renumber(renumbering) {
			reused.statements = append(reused.statements, statement+";")
		}
	}
	return reused, nil
}

// Any reports whether there is such a table.
func (r *Reused) Any() bool { return len(r.Found) > 0 }

// Fix returns the step that gives the rows new ids.
func (r *Reused) Fix() fault.Advice {
	if !r.Any() {
		return fault.Advice{}
	}
	return fault.SQL("First give the new rows new ids. Run this in one session, as the table's owner. The application's inserts wait while those rows are rewritten. Only their id column changes, so this repairs neither deleted rows nor ids that the application has copied into payloads:", r.statements...)
}
