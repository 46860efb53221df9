package reusedids

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var errAllSeen = errors.New("every id was found in the log")

// A soughtRecord is an unsaved record whose id the log has not had yet.
type soughtRecord struct {
	*unsavedRecord
	table *numberedTable
}

// matchWithLog looks for the rows of the unsaved records in the log after the checkpoint's position. After a clean
// promotion the log has them all, even if the application has since updated or deleted them.
func (c *Checker) matchWithLog(ctx context.Context, tables []*numberedTable, at source.Position) error {
	sought := map[int64][]soughtRecord{} // by id
	for _, t := range tables {
		if t.hasOtherProducer { // a row may have the id of another producer's record
			continue
		}
		for i, record := range t.unsaved {
			sought[record.id] = append(sought[record.id], soughtRecord{&t.unsaved[i], t})
		}
	}
	if len(sought) == 0 {
		return nil
	}
	collector, err := collect.New(c.Config, c.Kafka, "", nil)
	if err != nil {
		return err
	}
	logEnd, err := c.DB.LogEnd(ctx)
	if err != nil {
		return err
	}

	columnTimes := c.hasColumnTimes()
	err = c.DB.ScanLog(ctx, at, logEnd, func(rows []source.Row) error {
		for _, row := range rows {
			if !collector.Selects(&row) {
				continue
			}
			event, err := collector.CollectRow(&database.Listed{Row: row})
			if err != nil {
				return err
			}
			id := compare.NumberOf(event.ID)
			for _, record := range sought[id] {
				record.matchWith(&event, columnTimes)
			}
			sought[id] = slices.DeleteFunc(sought[id], func(record soughtRecord) bool { return record.inLog || record.idReused })
			if len(sought[id]) == 0 {
				delete(sought, id)
			}
		}
		if len(sought) == 0 {
			return errAllSeen
		}
		return nil
	})
	if errors.Is(err, errAllSeen) {
		return nil
	}
	return err
}

// matchWith decides whether an event of the log, which has the record's id, is the record's own or a new one. An unequal
// event of another table is neither. columnTimes means that the record's timestamp may not be a commit time.
func (r soughtRecord) matchWith(event *compare.Event, columnTimes bool) {
	isEqual := hashOf(event.Key) == r.key && (event.NeedsSchema || hashOf(event.Value) == r.value)
	if event.Origin.Table != r.table.name {
		r.inLog = isEqual
		return
	}
	r.table.Reached = max(r.table.Reached, r.id) // this server has given out the id, whichever row got it
	// A row that is no newer than the record is its own, even if the settings have changed since.
	mayBeNewer := columnTimes || event.At.Truncate(time.Millisecond).After(r.at)
	r.inLog = isEqual || !mayBeNewer
	r.idReused = !r.inLog
}
