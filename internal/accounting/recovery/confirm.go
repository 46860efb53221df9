package recovery

import (
	"context"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// confirmSkimmed compares the skimmed rows that the tally cannot confirm with the records of their time.
//
// Say that 900 rows were read among the ids 1 to 1000, and that purging has left 500. The count cannot show whether one
// of those has bypassed the log, but its lack of a record does. If retention has removed the records of that time, the
// row counts as delivered, as it would in a comparison of all rows.
func (r *recoverer) confirmSkimmed(ctx context.Context, g *gapSearch) error {
	unconfirmed := g.selector.Unconfirmed()
	if len(unconfirmed) == 0 {
		return r.requireNoOldRowMissing()
	}
	collector, err := collect.New(r.cfg, r.Kafka, "", r.Progress)
	if err != nil {
		return err
	}
	comparison, err := compare.New(compare.Options{Dir: r.Dir, Encode: r.Kafka.EncodeFunc(ctx), Accepts: g.selector.Accepts})
	if err != nil {
		return err
	}
	defer comparison.Close()
	if err := r.addUnconfirmed(ctx, feed{collector, comparison}, g, unconfirmed); err != nil {
		return err
	}

	anySurplus := false
	for _, rows := range unconfirmed {
		anySurplus = anySurplus || rows.Surplus
	}
	_, err = collector.FindRecords(ctx, comparison, collect.Search{
		Audit:       g.audit,
		NeedsRecord: func(row compare.Absence, _ collect.Reach) bool { return !isAccountedFor(g.selector.examineOld(row)) },
		GivesUp:     func() bool { return anySurplus || collector.AnyCompacting() }, // the rest would hardly have them all
	})
	if err != nil {
		return command.BrokersError(err)
	}
	err = comparison.EachAbsent(func(row compare.Absence) {
		if verdict := g.selector.examineOld(row); !isAccountedFor(verdict) {
			g.selector.SkimOnlyBefore(row.Row)
		} else if verdict.Assumed {
			g.oldAssumed++
		}
	})
	if err != nil {
		return err
	}
	return r.requireNoOldRowMissing()
}

// addUnconfirmed lists the rows again, unsorted, and adds them to a comparison.
func (r *recoverer) addUnconfirmed(ctx context.Context, to feed, g *gapSearch, unconfirmed map[string]evidence.Unconfirmed) error {
	var lacking int64
	for _, rows := range unconfirmed {
		if rows.Column == "" { // no index could find them
			return errNarrowScope
		}
		lacking += rows.Rows
	}
	skim := selecting(func(table string) keyrange.Selection {
		if rows, ok := unconfirmed[table]; ok {
			return rows.Selection
		}
		return keyrange.None
	})
	listing := source.Listing{Transient: true, Columns: routing.IDColumns(r.cfg)}
	err := r.Capabilities.ListSkimming(ctx, listing, skim, func(rows []source.Listed) error {
		name := rows[0].Table.String()
		for i := range rows {
			to.collector.CountProgress(StepRows, collect.UnknownTotal)
			traits, ok := g.selector.UnconfirmedTraits(name, &rows[i])
			if !ok || !to.collector.Selects(&rows[i].Row) {
				continue
			}
			event, err := to.collector.CollectRow(&rows[i])
			if err != nil {
				return err
			}
			event.Origin.Traits = traits
			lacking--
			if err := to.comparison.AddEvent(&event); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && lacking != 0 { // they have changed since they were skimmed
		return errNarrowScope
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
