package purge

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/evidence"
)

// giveUp stores the operator's consent to Options.GiveUp, so that it holds for the rows that are still young too.
func (r *run) giveUp(ctx context.Context) error {
	proof, err := r.connector.Prove(ctx)
	if err != nil {
		return err
	}
	for _, t := range r.tables {
		if proof.HasOtherPlace(t.Table()) {
			return otherSettings(t.table)
		}
	}

	k := r.keeper
	if err := k.load(ctx); err != nil {
		return err
	}
	isUnknown := func(name string) bool { return !k.losses.Knows(proof.Offers(&k.losses), name) }
	// A dry run prints the name of a loss without remembering it.
	if slices.ContainsFunc(r.GiveUp, func(name string) bool { return strings.HasPrefix(name, evidence.LossPrefix) && isUnknown(name) }) {
		if err := k.survey(ctx); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(r.GiveUp, isUnknown); i >= 0 {
		return unknownName(r.GiveUp[i], proof.Offers(&k.losses))
	}
	return k.update(ctx, func() (changed bool) {
		offers := proof.Offers(&k.losses)
		for _, name := range r.GiveUp {
			changed = k.losses.GiveUp(offers, name) || changed
		}
		return changed
	})
}

func unknownName(name string, offers []evidence.Offer) error {
	fix := advice.Do("Remove the flag: nothing is waiting to be given up.")
	if len(offers) > 0 {
		fix = advice.Join(advice.Detail("A name changes when more rows are found missing."), evidence.Advise(offers, ""))
	}
	return message.Config(fault.CodeConfig, nil, fmt.Sprintf("--give-up %.64q names none of the rows that are kept", name),
		advice.Detail("Nothing was deleted."), noRisk, fix)
}
