package purge

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
)

// isMissing reports whether a row lacks its record, and nobody has given it up. A waivable objection is about a row that
// a recovery has given up.
func isMissing(o evidence.Objection) bool { return o.Reason == evidence.ReasonMissing && !o.Waivable }

// MissingError returns the failure of a complete purge that knows of missing events, or nil. That is the only alarm of a
// scheduled purge.
func MissingError(results []*TableResult) error {
	var details fault.Advice
	for _, r := range results {
		if r.hasMissing {
			details = fault.Join(details, fault.Detail("Kafka has no record for %d of the old rows of %s.", r.Kept[Missing], r.Table))
		}
		for _, o := range r.otherLosses {
			details = fault.Join(details, fault.Detail("Kafka lacks %s.", o.Events))
		}
	}
	if len(details.Details) == 0 {
		return nil
	}
	return fault.New(fault.CodeVerifyDiffers, fault.ExitFailure, nil, "events are missing from Kafka", details,
		fault.Detail("The other rows are purged as usual."),
		fault.Risk("Do not delete the rows without a record: they may be the only copy of their events."),
		fault.Run("This command lists the missing events, and prints the one that publishes them:", "outboxd verify"))
}

// OtherLosses returns the topics' losses for which a purge has kept no old row.
func OtherLosses(results []*TableResult) []evidence.Offer {
	if len(results) == 0 {
		return nil
	}
	return results[0].otherLosses
}

// reportOtherLosses adds to the first result the topics' losses that no old row has shown, as when the rows of the lost
// records are still young. A purge would otherwise succeed for days.
func (r *run) reportOtherLosses(ctx context.Context) error {
	if len(r.tables) == 0 {
		return nil
	}
	k, proof := r.keeper, r.lastProof
	short, err := k.allShortTopics(ctx, proof)
	if err != nil {
		return err
	}
	short = slices.DeleteFunc(short, func(s sink.Shortfall) bool { return s.Deleted }) // no row is known to belong there
	if err := k.update(ctx, func() bool { return proof.NoteShort(&k.losses, short) }); err != nil {
		return err
	}

	first := &r.tables[0].result
	for _, o := range proof.Offers(&k.losses) {
		isShown := slices.ContainsFunc(r.tables, func(t *target) bool { return len(evidence.OffersFor([]evidence.Offer{o}, t.keptFor)) > 0 })
		if strings.HasPrefix(o.Name, evidence.LossPrefix) && !isShown {
			first.otherLosses = append(first.otherLosses, o)
		}
	}
	first.Offers = append(first.Offers, first.otherLosses...)
	return nil
}
