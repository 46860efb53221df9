package ops

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// ErasureOptions make a purge an erasure, if they select rows. The values identify a person, so they are not logged.
type ErasureOptions struct {
	Aggregates []string
	Where      string
	// Confirm is that of purge.Selection.
	Confirm func([]*purge.TableResult) error
	// Remains receives what the erasure leaves behind.
	Remains func(Remains)
}

// Erases reports whether the options select rows.
func (o *ErasureOptions) Erases() bool { return len(o.Aggregates) > 0 || o.Where != "" }

// Remains describes what is left of the selected events after an erasure.
type Remains struct {
	// Copies has sentences about the records and the dead letters.
	Copies []string
	// DeleteSkipped has the statements that delete the rows of skipped and dropped events.
	DeleteSkipped []string
}

// erase is purge.Run for an erasure.
func erase(ctx context.Context, p *wiring.Parts, connector purge.Connector, o PurgeOptions, log *zap.Logger) ([]*purge.TableResult, error) {
	selection := purge.Selection{Counted: routing.CountedColumns(p.Config), Confirm: o.Confirm}
	var err error
	if selection.Rows, err = selectRows(ctx, p, o, log); err != nil {
		return nil, err
	}
	results, err := purge.Erase(ctx, connector, o.Options, selection)
	if err != nil || len(results) == 0 {
		return results, err
	}

	var remains Remains
	for _, r := range results {
		t := selection.Rows[r.Table][0].Table
		if statement := collect.DeleteStatement(t, selection.Counted(t).ID, r.Selected.Skipped, p.Source.MySQL()); statement != "" {
			remains.DeleteSkipped = append(remains.DeleteSkipped, statement)
		}
	}
	if p.PublishesToKafka() {
		ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(p.Config))
		defer cancel()
		remains.Copies = append(describeRecords(ctx, p, selection.Rows), describeLetters(ctx, p, selection.Rows))
	}
	o.Remains(remains)
	return results, nil
}

// selectRows lists the rows that verify would for the same flags. They keep only the values that the tally counts by.
func selectRows(ctx context.Context, p *wiring.Parts, o PurgeOptions, log *zap.Logger) (map[string][]*purge.SelectedRow, error) {
	narrowed := *p.Config
	if o.Table != nil {
		narrowed.Tables = []config.Table{*o.Table}
	}
	db, err := p.For(&narrowed).NewDatabase(nil, log)
	if err != nil {
		return nil, err
	}
	aggregates, err := collect.NewAggregates(p.Config, o.Aggregates)
	if err != nil {
		return nil, err
	}
	collector, err := collect.New(p.Config, p.Topics(), "", nil)
	if err != nil {
		return nil, err
	}
	columns := collect.Columns(p.Config, func(*source.Table) {})
	ofAggregates, err := aggregates.Condition(func() ([]*source.Table, error) { return collect.DescribeTables(ctx, db, columns) })
	if err != nil {
		return nil, err
	}

	selected, count := map[string][]*purge.SelectedRow{}, 0
	listing := database.Listing{Where: collect.BothConditions(o.Where, ofAggregates), Columns: columns, Transient: true}
	return selected, db.List(ctx, listing, func(listed []database.Listed) error {
		for i := range listed {
			isSelected, err := aggregates.Take(listed[i].Row)
			if err != nil {
				return err
			}
			if !isSelected {
				continue
			}
			if count++; count > purge.MaxSelected {
				return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("more than %d rows match, which is the limit of one erasure", purge.MaxSelected),
					fault.Detail("Nothing was deleted."), fault.Do("Narrow the selection with --where or --table, and run the command once for each part."))
			}
			row, err := newSelectedRow(p.Config, collector, &listed[i])
			if err != nil {
				return err
			}
			selected[row.Table.String()] = append(selected[row.Table.String()], row)
		}
		return nil
	})
}

func newSelectedRow(c *config.Config, collector *collect.Collector, listed *database.Listed) (_ *purge.SelectedRow, err error) {
	row := &purge.SelectedRow{}
	row.Listed = *listed
	row.Tx, row.Values = new(*listed.Tx), make([]source.Value, len(listed.Values))
	counted := routing.CountedColumns(c)(listed.Table)
	for _, name := range []string{counted.ID, counted.Created, counted.Sequence} {
		if i := listed.Table.Column(name); i >= 0 {
			row.Values[i] = source.Value{State: listed.Values[i].State, Data: bytes.Clone(listed.Values[i].Data)}
		}
	}
	if i := listed.Table.Column(counted.ID); i >= 0 {
		row.ID = row.Values[i].Data
	}

	row.EventID = row.ID
	if event, err := collector.CollectRow(listed); err == nil { // it fails for a format without ids, which can be purged too
		row.EventID = bytes.Clone(event.ID)
	}
	row.Topic, err = collector.TopicOf(&listed.Row)
	return row, err
}

// describeRecords says until when each topic keeps the records of some rows.
func describeRecords(ctx context.Context, p *wiring.Parts, selected map[string][]*purge.SelectedRow) (sentences []string) {
	newest := map[string]time.Time{}
	for _, rows := range selected {
		for _, row := range rows {
			if at := cmp.Or(row.Tx.CommitAt, time.Now()); row.Topic != "" && at.After(newest[row.Topic]) {
				newest[row.Topic] = at
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		if topic, err := kafka.Inspect(ctx, p.SinkConfig(), name); err != nil || topic.Partitions > 0 {
			sentences = append(sentences, fmt.Sprintf("Any records of them stay in topic %q %s.", name, keptUntil(topic, newest[name])))
		}
	}
	return sentences
}

// keptUntil says how long a topic keeps a row's record, given its time.
func keptUntil(t kafka.Topic, at time.Time) string {
	switch expiry := at.Add(t.Retention); {
	case t.MaxBytes == 0: // every topic has that setting
		return "for as long as its retention says, which outboxd could not read"
	case t.Retention > 0 && expiry.After(time.Now()):
		return "until about " + expiry.UTC().Format("2006-01-02 15:04 UTC") + ", or longer if their log segment has newer ones"
	case t.Retention > 0:
		return "until Kafka deletes their log segment, which it may have done already"
	case t.Compacted:
		return "until later records or tombstones with their keys replace them"
	case t.RetentionLimits != "":
		return "until they exceed its limits (" + t.RetentionLimits + ")"
	}
	return "forever, because it has no retention limit"
}

// describeLetters says whether the dead-letter topic has copies of the selected events. The letters of rows that were
// purged earlier cannot be recognized.
func describeLetters(ctx context.Context, p *wiring.Parts, selected map[string][]*purge.SelectedRow) string {
	onceParked, err := eventsOnceParked(ctx, p)
	if err == nil && len(onceParked) == 0 {
		return "No dead letter has a copy of them."
	}
	copies := 0
	for table, rows := range selected {
		for _, row := range rows {
			if onceParked.Contains(table, row.ID) {
				copies++
			}
		}
	}
	found := "may have copies of events whose rows were purged earlier"
	if copies > 0 {
		found = fmt.Sprintf("has a copy of %d of the matching events", copies)
	} else if err != nil {
		found = "could not be read, and may have copies"
	}
	return fmt.Sprintf("The dead-letter topic %q %s. To delete the letters of events that are no longer parked, see %s", p.DeadLetterTopic, found, cmdline.Manual("operate/rejected-events.md#deleting-dead-letters"))
}
