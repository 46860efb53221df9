package purge

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
)

// onlyGiveUp stores the consent without purging. It must work wherever an offer can be shown, as on a replica or for a
// table that cannot be purged, so it opens a session only to look for rows that the note lacks.
func (r *run) onlyGiveUp(ctx context.Context) error {
	stored, err := r.connector.Stored(ctx)
	if err != nil {
		return err
	}
	return r.giveUp(ctx, stored, func(ctx context.Context) error {
		session, err := r.open(ctx)
		if err != nil {
			return err
		}
		defer session.Close()
		return r.keeper.survey(ctx)
	})
}

// giveUpFirst stores the consent before a purge.
func (r *run) giveUpFirst(ctx context.Context) error {
	proof, err := r.connector.prove(ctx)
	if err != nil {
		return err
	}
	for _, t := range r.tables {
		if proof.OtherSettings(t.Table()).OtherPlace {
			return otherSettings(proof, t.table)
		}
	}
	return r.giveUp(ctx, proof, r.keeper.survey)
}

// giveUp stores the operator's consent to Options.GiveUp, so that it holds for the rows that are still young too.
func (r *run) giveUp(ctx context.Context, proof Proof, survey func(context.Context) error) error {
	k := r.keeper
	if err := k.load(ctx); err != nil {
		return err
	}
	isUnknown := func(name string) bool { return !k.losses.Knows(proof.Offers(&k.losses), name) }
	isUnknownLoss := func(name string) bool { return strings.HasPrefix(name, evidence.LossPrefix) && isUnknown(name) }

	needsLook := func() bool {
		return slices.ContainsFunc(r.GiveUp, isUnknownLoss) || slices.ContainsFunc(r.named(proof, &k.losses), evidence.Offer.IsBreak)
	}

	// verify and a dry run print the name of a loss without remembering it, and a break does not say what it has lost. If
	// the look at a known break fails, it ends all the same, and what was overlooked raises another alarm.
	var obstacle error
	if needsLook() {
		if err := r.noteNamedBreaks(ctx, proof); err != nil && slices.ContainsFunc(r.GiveUp, isUnknownLoss) {
			return err
		}
		obstacle = survey(ctx)
	}
	isOutdated := fault.ExitCode(obstacle) == fault.ExitConfig // where no purge can run, the name probably is
	if obstacle != nil && !isOutdated && slices.ContainsFunc(r.GiveUp, isUnknownLoss) {
		return obstacle
	}
	if i := slices.IndexFunc(r.GiveUp, isUnknown); i >= 0 {
		return unknownName(r.GiveUp[i], proof.Offers(&k.losses), fault.As(obstacle))
	}
	return k.update(ctx, func() (changed bool) {
		offers := r.named(proof, &k.losses)
		for _, offer := range offers {
			changed = k.losses.GiveUp(offers, offer.Name) || changed
			if r.OnGiveUp != nil {
				r.OnGiveUp(offer)
			}
		}
		return changed
	})
}

// named returns the offers that Options.GiveUp names.
func (r *run) named(proof Proof, losses *evidence.Losses) []evidence.Offer {
	return slices.DeleteFunc(proof.Offers(losses), func(o evidence.Offer) bool { return !slices.Contains(r.GiveUp, o.Name) })
}

// noteNamedBreaks saves a break for each short topic that Options.GiveUp names. Any other may have been deleted on purpose.
func (r *run) noteNamedBreaks(ctx context.Context, proof Proof) error {
	k := r.keeper
	short, err := k.allShortTopics(ctx, proof)
	if err != nil {
		return err
	}
	return k.update(ctx, func() (changed bool) {
		for topic := range slices.Chunk(short, 1) {
			trial := k.losses.Clone()
			isOfTopic := func(o evidence.Offer) bool { return o.Topic == topic[0].Topic }
			if proof.NoteShort(trial, topic) && slices.ContainsFunc(slices.Concat(r.named(proof, &k.losses), r.named(proof, trial)), isOfTopic) {
				changed = proof.NoteShort(&k.losses, topic)
			}
		}
		return changed
	})
}

// unknownName lists the names that can be given up. obstacle, unless it is nil, has prevented a survey.
func unknownName(name string, offers []evidence.Offer, obstacle *fault.Error) error {
	fix := fault.Do("Remove the flag: no rows are waiting for it.")
	if len(offers) > 0 {
		fix = fault.Join(fault.Detail("A name changes when more rows are found missing."), evidence.Advise(offers, ""))
	}
	if obstacle != nil {
		fix = fault.Join(fault.Detail("The tables were not searched for a loss that only a dry run has seen: %s.", obstacle.Found), fix)
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("--give-up %.64q names none of the rows that are kept", name),
		fault.Detail("Nothing was deleted."), noRisk, fix)
}
