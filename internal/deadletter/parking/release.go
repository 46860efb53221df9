package parking

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// ReleaseBatchSize is the maximum number of letters that a release reads and publishes together.
const ReleaseBatchSize = 500

// LongAloneRun is how many events are sent one at a time after a rejection, once two batches have been rejected. It
// bounds how much a single rejection can slow down the events that follow it.
const LongAloneRun = 10_000

// ErrUnfinished is returned by a release when the sink rejected an event inside a batch, which
// ends the session. The next session must run the same Operation again.
var ErrUnfinished = errors.New("the release continues in the next session")

// Release returns the operation that publishes an entry's events in order and removes the entry. If skipID is not empty
// it must name the first event, which is skipped. The work is durable when the operation succeeds. After a crash the
// entry is still parked, from the last saved offset.
//
// An event that is still rejected ends the release. The exception is the release of a topic: there an individually
// rejected event moves to an entry for its aggregate, followed by that aggregate's later events. The rest is published,
// and the error names the entries that remain. For example, a topic has the events A1 B1 A2 B2 of the aggregates A and
// B, and A1 is too large. B1 and B2 are published, while A1 and A2 are parked again in a new entry for A.
func (p *Parker) Release(id, skipID string) Operation {
	r := p.newRelease()
	r.add(id)
	r.skipID = skipID
	return func(ctx context.Context, pub Publisher) (int, error) {
		n, err := r.run(ctx, pub)
		return n, cmp.Or(err, r.entries[0].Err)
	}
}

// Result is what a release of several entries has done with one of them.
type Result struct {
	ID      string
	Events  int   // published
	Removed bool  // from the checkpoint
	Ended   bool  // false if the operation failed first
	Err     error // what a Release of this entry alone would return, if Ended is set
}

// ReleaseAll returns the operation that releases every entry, as Release does, but with one read of the dead-letter
// topic for each kind of entry. An entry that fails does not stop the others, and is no error of the operation.
// Call results once the operation has finished. They are in descending order of their IDs.
func (p *Parker) ReleaseAll() (op Operation, results func() []Result) {
	r := p.newRelease()
	op = func(ctx context.Context, pub Publisher) (int, error) {
		if r.entries == nil {
			for _, e := range slices.Backward(p.registry.Entries()) {
				r.add(e.ID)
			}
		}
		return r.run(ctx, pub)
	}
	return op, r.results
}

// release is the state of the release of some entries. It reads their letters together, consumes each entry's from the
// front, and removes the entries that are then empty.
type release struct {
	parker  *Parker
	entries []*entryRelease
	lookups *topicLookups // nil unless events whose topic is missing stay parked, without being sent

	skipID         string // of the event that the operator wants skipped, or ""
	skipIDChecked  bool   // against the first letter
	skipPosition   string // of that letter
	aloneCountdown int    // number of events still to be sent one at a time; see canBatch
	aloneRun       int    // where that countdown restarts
	batchRejected  bool   // a rejection that the sink did not expect has ended a session

	// Reset for each session.
	publisher Publisher
	published int
	recovered bool // a recovery has parked the last letter

	// Reset for each pass over the dead-letter topic.
	open    map[string]*entryRelease // the entries whose letters are still wanted, by ID
	cleared map[cause]bool           // the sink has accepted the first event of an entry with this cause
	batch   replayBatch              // letters that are yet to be sent
}

// entryRelease is the part of a release that concerns one entry.
type entryRelease struct {
	Result
	entry       *Entry                  // in the registry of the current session
	sentFirst   bool                    // an event of it has been sent, or is in the batch
	onTrial     bool                    // its last event in the batch may be rejected, so the next waits for the result
	removing    bool                    // it has left the registry, but perhaps not the checkpoint
	stillParked map[string]*fault.Error // for each entry that letters have moved to, by ID: why it stays parked
}

func (p *Parker) newRelease() *release { return &release{parker: p, aloneRun: ReleaseBatchSize} }

func (r *release) add(id string) { r.entries = append(r.entries, &entryRelease{ID: id}) }

func (r *release) results() []Result {
	results := make([]Result, len(r.entries))
	for i, e := range r.entries {
		results[i] = e.Result
	}
	return results
}

// run is the Operation. After ErrUnfinished it is called again, by the next session.
func (r *release) run(ctx context.Context, pub Publisher) (int, error) {
	r.publisher = pub
	r.published = 0
	r.recovered = false
	defer r.parker.cfg.Recorder.ReleasingRecovered(false)

	var aggregates, tables, topics []*entryRelease
	for _, e := range r.entries {
		if !e.Ended {
			r.lookUp(e)
		}
		switch {
		case e.Ended:
		case e.entry.Whole:
			topics = append(topics, e)
		case e.entry.ByTable():
			tables = append(tables, e)
		default:
			aggregates = append(aggregates, e)
		}
	}
	// An aggregate can have its own entry, and newer events in the other kinds. Those would have to move if their entry
	// went first.
	var err error
	for _, kind := range [][]*entryRelease{aggregates, tables, topics} {
		if err = r.pass(ctx, kind); err != nil {
			break
		}
	}
	if !slices.ContainsFunc(r.entries, func(e *entryRelease) bool { return !e.Ended }) {
		err = nil // the last entry's rejection may have ended the session
	}
	return r.published, err
}

// lookUp finds e in the registry of a new session, or ends e.
func (r *release) lookUp(e *entryRelease) {
	current := r.parker.registry.byID[e.ID]
	switch {
	case current != nil:
		if e.entry != nil && r.parker.cfg.ExactlyOnce { // the events of an aborted transaction are parked again
			e.Events -= min(e.Events, max(0, current.Events-e.entry.Events))
		}
		e.entry = current
		e.onTrial, e.removing = false, false
	case e.removing: // the session ended before it knew the removal to be saved
	default:
		// An operator creates a missing topic and then releases its entry. WatchTopics may have noticed the topic and
		// released the entry first. Report the result of that automatic release, rather than an unknown entry.
		e.Ended, e.Err = true, notParked(e.ID)
		if auto, ok := r.parker.autoReleases.recent(e.ID); ok && r.skipID == "" {
			e.Events, e.Err = auto.events, auto.err
			r.published += auto.events
		}
	}
}

// pass releases entries with one read of the dead-letter topic.
func (r *release) pass(ctx context.Context, entries []*entryRelease) error {
	if len(entries) == 0 {
		return nil
	}
	if err := r.publisher.WaitSaved(ctx); err != nil { // makes the latest letters readable
		return err
	}
	r.open = make(map[string]*entryRelease, len(entries))
	r.cleared = map[cause]bool{}
	r.batch = replayBatch{}
	for _, e := range entries {
		if !e.removing {
			r.open[e.ID] = e
		}
	}

	err := r.consumeAll(ctx, entries)
	anyRemoved := slices.ContainsFunc(entries, func(e *entryRelease) bool { return e.removing })
	if err != nil && asRefusal(err) == nil && !anyRemoved {
		return err
	}
	saveErr := r.publisher.WaitSaved(ctx) // also after a failure, to keep the progress so far
	// Forget any entry that was opened for moved letters, but has received none.
	r.parker.registry.DiscardUnacknowledged()
	if saveErr != nil {
		return cmp.Or(err, saveErr)
	}
	for _, e := range entries {
		if e.removing {
			e.Removed, e.Ended, e.Err = true, true, e.stillParkedError(r.parker.registry)
		}
	}
	return err
}

// consumeAll reads and consumes the letters of those entries that are open, and closes them.
func (r *release) consumeAll(ctx context.Context, entries []*entryRelease) error {
	wanted := make([]checkpoint.Parked, 0, len(r.open))
	for _, e := range entries {
		if r.open[e.ID] != nil {
			wanted = append(wanted, e.entry.Parked)
		}
	}
	if len(wanted) == 0 {
		return nil
	}

	var consumeErr error
	err := r.parker.cfg.DeadLetters.Read(ctx, wanted, r.batchSize(), func(letters []Letter) error {
		consumeErr = r.consume(ctx, letters)
		if consumeErr == nil && len(r.open) == 0 {
			return errEnough
		}
		return consumeErr
	})
	switch {
	case consumeErr != nil:
		return consumeErr
	case err != nil && !errors.Is(err, errEnough):
		return readError(&wanted[0], err)
	}
	for _, e := range entries {
		if r.open[e.ID] != nil {
			r.close(e)
		}
	}
	return nil
}

// batchSize returns how many letters to publish together. With at-least-once delivery, that bounds the duplicates of a
// crash. With exactly-once delivery each batch takes a commit, whose cost grows with the number of entries. So the
// batches grow too, or the total would be quadratic.
func (r *release) batchSize() int {
	if !r.parker.cfg.ExactlyOnce {
		return ReleaseBatchSize
	}
	return max(ReleaseBatchSize, len(r.open)/10)
}

// consume consumes the letters of one read, and closes the entries that have no further ones.
func (r *release) consume(ctx context.Context, letters []Letter) error {
	if err := r.releaseLetters(ctx, letters); err != nil {
		return err
	}
	for i := range letters {
		if e := r.open[letters[i].Entry]; e != nil && e.entry.Last > 0 && e.entry.Next >= e.entry.Last {
			r.close(e)
		}
	}
	return nil
}

// close removes an entry of which the topic has no further letter.
func (r *release) close(e *entryRelease) {
	if e.entry.Events > 0 { // the entry has counted more letters than the topic holds
		r.fail(e, fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("%d dead letters of %q are missing from the dead-letter topic", e.entry.Events, e.ID),
			fault.Detail("The entry stays parked."),
			fault.Do("Check OUTBOXD_DEAD_LETTER_TOPIC: if it changed, the events are still in the previous topic."),
			fault.Run("Only if retention deleted them, unblock later events:", dropCommand(e.ID))))
		return
	}
	delete(r.open, e.ID)
	e.removing = true
	r.parker.registry.remove(e.entry)
	r.publisher.NoteChange()
}

// fail ends the release of e, whose remaining letters stay parked.
func (r *release) fail(e *entryRelease, err error) {
	delete(r.open, e.ID)
	e.Ended, e.Err = true, err
}

func readError(e *checkpoint.Parked, err error) error {
	return fmt.Errorf("read the dead letters from event %q: %w", e.Event, err)
}

// stillParkedError names the entries that remain after the release of a topic, or returns nil.
func (e *entryRelease) stillParkedError(registry *Registry) error {
	removed := func(id string, _ *fault.Error) bool { return registry.byID[id] == nil }
	maps.DeleteFunc(e.stillParked, removed)
	if len(e.stillParked) == 0 {
		return nil
	}
	first := slices.Min(slices.Collect(maps.Keys(e.stillParked)))
	more := ""
	if n := len(e.stillParked) - 1; n > 0 {
		more = fmt.Sprintf(" and %d more", n)
	}
	cause := e.stillParked[first]
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, cause.Err,
		fmt.Sprintf("released %q except for aggregates with a rejected event, which stay parked as %q%s", e.ID, first, more),
		fault.Advice{Details: cause.Advice.Details}, cause.Fix.Advice())
}
