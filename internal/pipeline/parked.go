package pipeline

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// DeadLetters is where events wait that can't be published. Only the goroutine that
// publishes calls Wrap and End; any may call Read. All three may ask servers.
type DeadLetters interface {
	// Wrap makes the messages that keep a letter whole, in order.
	Wrap(ctx context.Context, l *Letter) ([]sink.Message, error)
	// End gives an offset that every message sent from now on is at or behind, as it
	// was at some time after since.
	End(ctx context.Context, since time.Time) (int64, error)
	// Read gives the letters of an entry in order, from its Next on, limit of them at
	// most, and whether there may be more. It may be called from any goroutine.
	Read(ctx context.Context, e *checkpoint.Parked, limit int) (letters []Letter, more bool, err error)
}

// Letter is one event that waits, and why.
type Letter struct {
	Entry    string        // ID of the checkpoint.Parked it belongs to
	Behind   string        // id of the event that it waits behind; empty: it is refused itself
	Message  *sink.Message // what would have been sent; nil when the row gave none
	Row      source.Row    // the row it was made of, needed when Message is nil
	Known    *sink.Message // when Message is nil: what is known of it (topic, key, id); may be nil
	Reason   string        // of the refusal
	Detail   string        // of the same
	Position string        // TRANSACTION#ROW
	CommitAt time.Time
	Next     int64 // offset behind it, once it was read
}

// Event is the id of the event, as people name it.
func (l *Letter) Event() string {
	switch {
	case l.Message != nil:
		return idText(l.Message.ID)
	case l.Known != nil:
		return idText(l.Known.ID)
	}
	return ""
}

// parking is what is parked. Its maps change under the lock: by the goroutine that
// publishes while a session runs, by Run's between sessions. Only the former reads them
// without it.
type parking struct {
	mu     sync.Mutex
	topics map[string]*lot
	byID   map[string]*entry
	list   []checkpoint.Parked // as it is to be saved; nil: to be made anew
	ended  time.Time           // when an entry was taken out last: what begins anew has none of its letters
}

// lot is what is parked of one topic.
type lot struct {
	whole *entry
	keys  map[string]*entry
}

// entry is a checkpoint.Parked. It counts from its first acknowledged letter on.
type entry struct {
	checkpoint.Parked
	stored bool
}

// alone reports whether e is a single event, which nothing waits behind.
func (e *entry) alone() bool { return !e.Whole && e.Key == nil }

// add notes a letter that is durable, with the offset behind it.
func (e *entry) add(behind int64) {
	if behind > 0 {
		behind = max(behind, e.Last) // an offset in a mistyped topic must not hide the earlier events
	}
	e.stored, e.Last = true, behind
	e.Events++
}

// passed notes that n letters, up to an offset, are dealt with.
func (e *entry) passed(n int, next int64) {
	e.Next, e.Events = next, max(0, e.Events-n)
}

// before gives the event that another one waits behind; "" when it is that itself, once more.
func (e *entry) before(event string) string {
	if event == e.Event {
		return ""
	}
	return e.Event
}

// reset takes over what a checkpoint holds.
func (p *parking) reset(entries []checkpoint.Parked) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.topics, p.byID, p.list = map[string]*lot{}, map[string]*entry{}, nil
	for i := range entries {
		p.put(&entry{entries[i], true})
	}
}

// settle forgets entries whose first letter was not acknowledged.
func (p *parking) settle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.byID {
		if !e.stored {
			p.cut(e)
		}
	}
}

// put adds e. p.mu is held.
func (p *parking) put(e *entry) {
	if p.byID == nil {
		p.topics, p.byID = map[string]*lot{}, map[string]*entry{}
	}
	p.byID[e.ID], p.list = e, nil
	if e.alone() {
		return
	}
	l := p.topics[e.Topic]
	if l == nil {
		l = &lot{keys: map[string]*entry{}}
		p.topics[e.Topic] = l
	}
	if e.Whole {
		l.whole = e
	} else {
		l.keys[string(e.Key)] = e
	}
}

// cut takes e out. p.mu is held.
func (p *parking) cut(e *entry) {
	delete(p.byID, e.ID)
	p.list = nil
	if e.alone() {
		return
	}
	l := p.topics[e.Topic]
	if e.Whole {
		l.whole = nil
	} else {
		delete(l.keys, string(e.Key))
	}
	if l.whole == nil && len(l.keys) == 0 {
		delete(p.topics, e.Topic)
	}
}

// holds gives the entry that m, which is new, waits behind, or nil. While a topic is parked all
// that comes for it goes there: what waits of an aggregate on its own is older.
func (p *parking) holds(m *sink.Message) *entry {
	if l := p.topics[m.Topic]; l != nil && l.whole != nil {
		return l.whole
	}
	return p.own(m)
}

// own gives the entry of m's aggregate, or nil.
func (p *parking) own(m *sink.Message) *entry {
	if l := p.topics[m.Topic]; l != nil && m.Key != nil {
		return l.keys[string(m.Key)] // this conversion does not allocate
	}
	return nil
}

// change has do change an entry, and what is to be saved with it.
func (p *parking) change(e *entry, do func(e *entry)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do(e)
	p.list = nil
}

func (p *parking) remove(e *entry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut(e)
	p.ended = time.Now()
}

// entries gives what is to be saved, by ID. The result is nobody's to change, and the
// same one until something changed.
func (p *parking) entries() []checkpoint.Parked {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.listed()
}

// listed is entries with p.mu held.
func (p *parking) listed() []checkpoint.Parked {
	if p.list == nil && len(p.byID) > 0 {
		p.list = []checkpoint.Parked{}
		for _, id := range slices.Sorted(maps.Keys(p.byID)) {
			if e := p.byID[id]; e.stored {
				p.list = append(p.list, e.Parked)
			}
		}
	}
	return p.list
}

// fill writes the parking's part of a Status.
func (p *parking) fill(s *Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Parked = p.listed()
	for i := range s.Parked {
		s.ParkedEvents += s.Parked[i].Events
	}
}

// parked gives what a checkpoint that is made between sessions holds.
func (e *Engine) parked() []checkpoint.Parked {
	if e.Transactions != nil {
		return e.last.Parked // what came since is void, unless it is committed
	}
	return e.parking.entries()
}

// unsettle forgets what a session before began and did not finish.
func (e *Engine) unsettle() {
	if e.Transactions != nil {
		e.parking.reset(e.last.Parked)
		return
	}
	e.parking.settle()
}

func sameEntry(a, b checkpoint.Parked) bool { return reflect.DeepEqual(a, b) }

// open gives the entry of an event that is refused now.
func (r *run) open(ctx context.Context, place checkpoint.Refused, m *sink.Message, refusal *sink.Refusal) (*entry, error) {
	e := &entry{Parked: checkpoint.Parked{Event: place.ID, Table: place.Table, Reason: place.Reason, Since: time.Now().UTC().Truncate(time.Microsecond)}}
	if refusal != nil {
		e.Detail, e.Early = strings.ToValidUTF8(refusal.Detail, "?"), refusal.Early && r.OnReject != DeadLetter
	}
	if m != nil && m.Topic != "" {
		e.Topic = strings.ToValidUTF8(m.Topic, "?")
		e.Whole = refusal != nil && refusal.TopicWide
		if !e.Whole {
			e.Key = m.Key
		}
	}
	e.ID = checkpoint.ParkedID(e.Topic, e.Key, e.Whole, place.ID)
	if known := r.parking.byID[e.ID]; known != nil { // an event that has no key and came once more
		return known, nil
	}
	if n := len(e.ID); n > checkpoint.MaxParkedIDBytes { // no save would go through with it
		return nil, fault.Refused(fmt.Sprintf("Leave the event out: outboxd skip --id %[1]s --reason TEXT; or, where its topic is being released: outboxd parked release TOPIC --skip %[1]s --reason TEXT", cmdline.ShellQuote(cmdline.EventID(place.ID))), refusal,
			"the event %q of %s can't be parked: its topic and key take %d bytes, and the checkpoint has no room for more than %d", place.ID, place.Table, n, checkpoint.MaxParkedIDBytes)
	}
	if n := len(r.parking.byID); n >= r.ParkMax {
		return nil, fault.Refused("Raise OUTBOXD_PARK_MAX and start it, then see outboxd parked list, and release or drop what can be. Where it is held, outboxd parked release and drop work now.", refusal,
			"%d aggregates are parked, which is OUTBOXD_PARK_MAX: the event %q of %s can't be parked", n, place.ID, place.Table)
	}
	end, err := r.DeadLetters.End(ctx, r.parking.ended)
	if err != nil {
		return nil, inPart("sink", fmt.Errorf("look up the dead-letter topic: %w", err))
	}
	e.Next = end
	r.parking.mu.Lock()
	r.parking.put(e)
	r.parking.mu.Unlock()
	fix := "fix the cause, then: outboxd parked release " + cmdline.ShellQuote(e.ID)
	if r.releasesItself(&e.Parked) {
		fix = "Make the topic, within OUTBOXD_REJECT_AFTER where OUTBOXD_ON_REJECT is skip: they are sent by themselves then. " + refusal.Fix
	}
	r.Log.Warn("an event can't be published and is parked, and later events of its aggregate behind it", zap.String("entry", e.ID),
		zap.String("table", e.Table), zap.String("id", e.Event), zap.String("reason", e.Reason), zap.String("detail", e.Detail),
		zap.String("fix", fix))
	return e, nil
}

// park keeps a row in the dead-letter topic: one that is refused, or, with behind, one that waits.
// m is its message, or, unless it is whole, what is known of a row that gives none.
func (r *run) park(read, publish context.Context, row source.Row, m *sink.Message, whole bool, at source.Position, e *entry, behind string) error {
	l := Letter{Known: m, Row: row, Position: fmt.Sprintf("%s#%d", row.Tx.ID, row.Index), CommitAt: row.Tx.CommitAt}
	var id []byte // which a later start finds again: by a record alone
	if whole {
		l.Message, id = m, m.ID
	}
	place := refusedAt(row, m, nil)
	place.Reason = e.Reason
	letters, err := r.wrap(read, e, l, behind)
	if err != nil {
		r.stopped = &place
		return err
	}
	t := &ticket{pos: at, rows: 1, oldest: row.Tx.CommitAt, newest: row.Tx.CommitAt}
	r.endsWith(t, row, id)
	for i := range letters {
		t.bytes += int64(letters[i].Size())
	}
	return r.hand(read, publish, r.sink.Publish, t, letters, func(err error) error {
		if err != nil { // the next session stops at it, with a sink that can still save the place
			return r.mark(letters, err, func(_ int, why error) refusedRow { return refusedRow{place, letterRefused(why, e)} })
		}
		r.parking.change(e, func(e *entry) { e.add(letters[len(letters)-1].Behind) })
		r.tracker.touch()
		r.deadLettered(1)
		return nil
	})
}

// wrap makes the messages that keep l as a part of e: refused itself, or, with behind, waiting.
func (r *run) wrap(ctx context.Context, e *entry, l Letter, behind string) ([]sink.Message, error) {
	l.Entry, l.Behind, l.Reason, l.Detail = e.ID, behind, e.Reason, e.Detail
	if behind != "" {
		l.Detail = ""
	}
	letters, err := r.DeadLetters.Wrap(ctx, &l)
	if err != nil {
		return nil, fmt.Errorf("make a dead letter: %w", err)
	}
	if judge, ok := r.sink.(sink.Validator); ok {
		for i := range letters {
			if refusal := judge.Judge(&letters[i]); refusal != nil {
				return nil, letterRefused(refusal, e)
			}
		}
	}
	return letters, nil
}

func (r *run) deadLettered(n int) {
	if n > 0 && r.Hooks.DeadLettered != nil {
		r.Hooks.DeadLettered(n)
	}
}

// letterRefused makes a refusal of the dead-letter topic a fault that stops the run: there is
// nothing behind it. Other errors pass.
func letterRefused(err error, e *entry) error {
	refusal := refusalOf(err)
	if refusal == nil {
		return err
	}
	return fault.Refused(refusal.Fix, err, "the dead-letter topic refuses an event that can't be published: entry %q, event %q of %s", e.ID, e.Event, e.Table)
}

// hand gives the sink messages that stand for the ticket; settled makes of their
// outcome the ticket's.
func (r *run) hand(read, publish context.Context, by publisher, t *ticket, messages []sink.Message, settled func(error) error) error {
	if err := r.tracker.add(read, t); err != nil {
		return err
	}
	if !r.lease.Valid() {
		r.tracker.settle(t, errLeaseLost)
		return errLeaseLost
	}
	by(publish, messages, func(err error) {
		outcome := settled(err)
		if refusal := refusalOf(err); refusal != nil && refusal.GoesOn {
			r.tracker.withdraw(t)
			return
		}
		r.tracker.settle(t, outcome)
	})
	return nil
}

// drop forgets an entry: its letters stay where they are, and later events of it pass.
func (r *run) drop(read context.Context, id string) (n int, err error) {
	e := r.parking.byID[id]
	if e == nil {
		return 0, notParked(id)
	}
	if err := r.saved(read); err != nil { // the store knows the entry, or would not know that it is gone
		return 0, err
	}
	n = e.Events
	r.parking.remove(e)
	r.tracker.touch()
	return n, r.saved(read)
}

// saved waits until nothing is open and nothing is left to save.
func (r *run) saved(read context.Context) error {
	for {
		p := r.tracker.progress()
		switch {
		case p.err != nil:
			return errOver
		case p.open == 0 && !p.moved:
			return nil
		}
		if p.open == 0 {
			r.tracker.hurry()
		}
		select {
		case <-r.tracker.room:
		case <-read.Done():
			return context.Cause(read)
		}
	}
}

func notParked(id string) error {
	return fault.Config(fault.CodeConfig, "See outboxd parked list.", nil, "nothing is parked as %.300q", id)
}
