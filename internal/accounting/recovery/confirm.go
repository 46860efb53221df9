package recovery

import (
	"context"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source/database"
)

// searchUnconfirmed compares the skimmed rows that the tally cannot confirm with the records of their time. If retention
// has removed those, a row counts as delivered, as it would in a comparison of all rows.
func searchUnconfirmed(ctx context.Context, j *job, g *gap, unconfirmed *evidence.Unconfirmed) error {
	collector, err := collect.New(j.cfg, j.Kafka, "", j.Progress)
	if err != nil {
		return err
	}
	comparison, err := compare.New(compare.Options{Dir: j.Dir, Encode: j.Kafka.EncodeFunc(ctx), Accepts: g.selector.Accepts})
	if err != nil {
		return err
	}
	defer comparison.Close()
	if err := addUnconfirmed(ctx, j, collector, comparison, unconfirmed); err != nil {
		return err
	}

	err = collector.FindRecords(ctx, comparison, collect.Search{
		Audit:       g.audit,
		NeedsRecord: func(row compare.Absence, _ collect.Reach) bool { return !isAccountedFor(g.selector.examineOld(row)) },
		GivesUp:     func() bool { return unconfirmed.Surplus || collector.AnyCompacting() }, // the rest would hardly have them all
	})
	if err != nil {
		return command.BrokersError(err)
	}
	return comparison.EachAbsent(func(row compare.Absence) {
		if verdict := g.selector.examineOld(row); !isAccountedFor(verdict) {
			unconfirmed.NoteMissing(row.Row)
		} else if verdict.Assumed {
			g.oldAssumed++
		}
	})
}

// addUnconfirmed lists the rows again, unsorted, and adds them to a comparison.
func addUnconfirmed(ctx context.Context, j *job, collector *collect.Collector, comparison *compare.Comparison, unconfirmed *evidence.Unconfirmed) error {
	for _, rows := range unconfirmed.Tables {
		if rows.Column == "" { // no index could find them
			return evidence.ErrCannotSkim
		}
	}
	skim := selecting(func(table string) database.Selection {
		if rows, ok := unconfirmed.Tables[table]; ok {
			return rows
		}
		return database.SelectNone
	})
	lacking := unconfirmed.Rows
	listing := database.Listing{Transient: true, Skim: skim, Columns: routing.IDColumns(j.cfg)}
	err := j.DB.List(ctx, listing, func(rows []database.Listed) error {
		name := rows[0].Table.String()
		for i := range rows {
			collector.CountProgress(StepRows, collect.UnknownTotal)
			traits, ok := unconfirmed.TraitsOf(name, &rows[i])
			if !ok || !collector.Selects(&rows[i].Row) {
				continue
			}
			event, err := collector.CollectRow(&rows[i])
			if err != nil {
				return err
			}
			event.Origin.Traits = traits
			lacking--
			if err := comparison.AddEvent(&event); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && lacking != 0 { // they have changed since they were skimmed
		return evidence.ErrCannotSkim
	}
	return command.DatabaseError(err)
}

// examineOld returns the status of a skimmed row whose record has not been found. Unless Kafka shows why, the row is
// taken to have none.
func (s *Selector) examineOld(row compare.Absence) evidence.Verdict {
	if !row.Rejected && row.Record != evidence.MayBeGone && row.Record != evidence.Differs {
		row.Record = evidence.Absent
	}
	return s.Examine(row.Row, row.Record).Verdict
}

// isAccountedFor reports whether a row may stay in the tally, and needs neither publishing nor a decision.
func isAccountedFor(v evidence.Verdict) bool {
	return v.Status == evidence.Delivered || v.Status == evidence.Parked || (v.Status == evidence.Excluded && v.Reason == evidence.ReasonSkipped)
}
