package app

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// giveUpInterval is how often the loss note is read during an alarm, to notice that an operator has given the events up.
const giveUpInterval = 5 * time.Second

// missingWatch tells the status and the metrics which events are known to be missing from Kafka. It compares nothing. It
// knows of a rolled-back deploy and of a break from the checkpoint, and of the loss note once the purger has loaded that.
//
// It sends no request unless one of those shows missing events.
type missingWatch struct {
	today  evidence.Today
	status func() pipeline.Status
	ledger func() *evidence.State
	note   purge.LossStore
	// givenUp receives the note, as far as it is known, so that the checkpoint can drop the breaks that were given up.
	givenUp func(*evidence.Losses)
	// withRows returns those of some offers whose rows may remain.
	withRows func(context.Context, *evidence.State, *evidence.Losses, []evidence.Offer) ([]evidence.Offer, error)
	log      *zap.Logger

	woken    chan struct{}          // has a buffer of one
	lastNote atomic.Pointer[string] // the loss note that the purger or the watch has last seen, or nil
	missing  atomic.Pointer[[]evidence.Offer]

	hasRows map[string]bool // by the name of an offer, the answer of withRows; only for run
}

// wake makes the watch look again. It does not block.
func (w *missingWatch) wake() {
	select {
	case w.woken <- struct{}{}:
	default:
	}
}

// current returns the missing events. A standby leaves them to the active instance.
func (w *missingWatch) current() []evidence.Offer {
	if offers := w.missing.Load(); offers != nil && len(*offers) > 0 && w.status().State != pipeline.Standby {
		return *offers
	}
	return nil
}

// run keeps current up to date until ctx ends.
func (w *missingWatch) run(ctx context.Context) {
	w.hasRows = map[string]bool{}
	for {
		var again <-chan time.Time
		if offers := w.missing.Load(); offers != nil && len(*offers) > 0 {
			again = time.After(giveUpInterval)
		}
		select {
		case <-w.woken:
		case <-again:
			if w.current() == nil { // it is a standby for now
				continue
			}
		case <-ctx.Done():
			return
		}
		w.missing.Store(new(w.look(ctx)))
	}
}

// look returns the missing events. If a server fails, they count as missing until the next look.
func (w *missingWatch) look(ctx context.Context) []evidence.Offer {
	state := w.ledger()
	defer func() { w.givenUp(w.losses()) }()
	if len(evidence.MissingOffers(state.Offers(w.losses(), w.today))) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	if text, err := w.note.LoadLossNote(ctx); err == nil {
		w.lastNote.Store(&text)
	} else {
		w.log.Debug("cannot tell whether the missing events were given up", zap.Error(err))
	}
	offers := evidence.MissingOffers(state.Offers(w.losses(), w.today))
	return slices.DeleteFunc(offers, func(o evidence.Offer) bool {
		return !strings.HasPrefix(o.Name, evidence.LossPrefix) && !w.mayHaveRows(ctx, state, o)
	})
}

// mayHaveRows tells a rollback from one whose rows were deleted long ago. It remembers the answer, so that an alarm does
// not end just because something deletes the rows.
func (w *missingWatch) mayHaveRows(ctx context.Context, state *evidence.State, move evidence.Offer) bool {
	if hasRows, known := w.hasRows[move.Name]; known {
		return hasRows
	}
	kept, err := w.withRows(ctx, state, w.losses(), []evidence.Offer{move})
	hasRows := err != nil || len(kept) > 0
	if err == nil || fault.As(err) != nil { // any other error may pass
		w.hasRows[move.Name] = hasRows
	}
	return hasRows
}

func (w *missingWatch) losses() *evidence.Losses {
	text := w.lastNote.Load()
	if text == nil {
		return &evidence.Losses{}
	}
	losses, _ := evidence.ParseLosses(*text) // purging reports a damaged note
	return losses
}

// watchedNote is the purger's purge.LossStore. It shows the watch each version of the note.
type watchedNote struct {
	store purge.LossStore
	watch *missingWatch
}

func (n watchedNote) LoadLossNote(ctx context.Context) (string, error) {
	text, err := n.store.LoadLossNote(ctx)
	if err == nil {
		n.show(text)
	}
	return text, err
}

func (n watchedNote) SaveLossNote(ctx context.Context, text string) error {
	err := n.store.SaveLossNote(ctx, text)
	if err == nil {
		n.show(text)
	}
	return err
}

func (n watchedNote) show(text string) {
	if previous := n.watch.lastNote.Swap(&text); previous == nil || *previous != text {
		n.watch.wake()
	}
}
