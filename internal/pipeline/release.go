package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// sentAgain is how many letters are read and sent at once.
const sentAgain = 500

// release sends the letters of an entry again, in order, and then lets later events of it
// pass. An event that is refused among others ends the session, as in ADR 0013, and the
// next one goes on with the release.
type release struct {
	id    string
	skip  string // id of an event to leave out, which must be the first that waits
	begun bool   // it is
	alone int    // so many go one by one, for nothing tells which of them are refused
	// apart tells of a topic why some of its events go on waiting, by the ID of the entry
	// that they wait in.
	apart map[string]*fault.Error
}

// do does what one session can. What it did is durable when it returns without an
// error; after a crash the entry is parked still, and its letters begin at the last that was saved.
func (o *release) do(read, publish context.Context, r *run) (n int, err error) {
	e := r.parking.byID[o.id]
	if e == nil {
		if done, ok := r.released.recent(o.id); ok && o.skip == "" {
			return done.n, done.err
		}
		return 0, notParked(o.id)
	}
	if err := r.saved(read); err != nil { // what was parked last can be read now
		return 0, err
	}
	for more := true; more; {
		var letters []Letter
		if letters, more, err = r.DeadLetters.Read(read, &e.Parked, sentAgain); err != nil {
			return n, fmt.Errorf("read the dead letters of %q: %w", o.id, err)
		}
		if !o.begun && o.skip != "" && len(letters) > 0 && !cmdline.SameEvent(letters[0].Event(), o.skip) {
			return 0, fault.Config(fault.CodeConfig, "See outboxd parked show.", nil, "the first event that waits in %q is %q, not %.64q", o.id, cmdline.EventID(letters[0].Event()), o.skip)
		}
		o.begun = true
		sent, err := o.send(read, publish, r, e, letters)
		n += sent
		if refusalOf(err) != nil {
			_ = r.saved(read) // what was done before it
			r.parking.settle()
		}
		if err != nil {
			return n, err
		}
	}
	if e.Events > 0 {
		return n, fault.Config(fault.CodeConfig, "Check OUTBOXD_DEAD_LETTER_TOPIC: if it changed, the events are still in the topic that it named before. "+
			"Only if retention deleted them, let later events pass: outboxd parked drop "+cmdline.ShellQuote(o.id)+" --reason TEXT", nil,
			"%d dead letters of %q are gone from the dead-letter topic; it stays parked", e.Events, o.id)
	}
	r.parking.remove(e)
	r.tracker.touch()
	if err := r.saved(read); err != nil {
		return n, err
	}
	return n, o.rest(r)
}

// send sends letters, as many at once as can be. One that may be refused goes alone, and
// nothing else is in doubt with it: the first, for the cause may be there still, what was
// refused itself, and what the sink wants alone. A refusal ends the release. But of a topic's
// events, one that is refused on its own goes on waiting, and later ones of its aggregate behind it.
func (o *release) send(read, publish context.Context, r *run, e *entry, letters []Letter) (n int, err error) {
	judge, _ := r.sink.(sink.Validator)
	var p parcel
	flush := func() error {
		sent := len(p.sent)
		if err := o.flush(read, publish, r, e, &p); err != nil {
			return err
		}
		n, p = n+sent, parcel{}
		return nil
	}
	for i := range letters {
		l := &letters[i]
		if o.skip != "" && cmdline.SameEvent(l.Event(), o.skip) {
			if err := flush(); err != nil {
				return n, err
			}
			r.leaveOut(e, l, "it was told so", l.Reason)
			continue
		}
		m, refused := r.routeAgain(judge, l)
		var own *entry
		if e.Whole {
			own = r.parking.own(cmp.Or(m, l.Known))
		}
		if own == nil && refused == nil && o.alone == 0 && l.Behind != "" && !r.isolates(m) {
			p.send(m, l)
			continue
		}
		if own == nil {
			if err := flush(); err != nil {
				return n, err
			}
			if refused == nil {
				refused = o.try(read, publish, r, e, m, l)
			}
			if refused == nil {
				n++
				continue
			}
			if refusal := refusalOf(refused); e.Early && r.OnReject == Skip && refusal != nil && !refusal.TopicWide {
				r.reject(checkpoint.Refused{Reason: refusal.Reason})
				r.leaveOut(e, l, "OUTBOXD_ON_REJECT is skip", refusal.Reason)
				continue
			}
			if own, err = o.part(read, r, e, m, l, refused); err != nil {
				return n, err
			}
		}
		if o.apart[own.ID] == nil { // it was refused before
			o.apart[own.ID] = stillRefused(own, own.Event, &sink.Refusal{Reason: own.Reason, Detail: own.Detail})
		}
		again := *l
		again.Message = m
		kept, err := r.wrap(read, own, again, own.before(l.Event()))
		if err != nil {
			return n, err
		}
		p.keep(kept, own, l)
	}
	return n, flush()
}

// leaveOut passes a letter that comes next.
func (r *run) leaveOut(e *entry, l *Letter, why, reason string) {
	r.Log.Warn("a parked event is left out: "+why, zap.String("entry", e.ID), zap.String("id", l.Event()), zap.String("reason", reason))
	r.parking.change(e, func(e *entry) { e.passed(1, l.Next) })
	r.tracker.touch()
}

// routeAgain gives the message of a letter, if one can be made, and why it is refused still.
func (r *run) routeAgain(judge sink.Validator, l *Letter) (*sink.Message, error) {
	m := l.Message
	if m == nil {
		made, err := r.Route([]source.Row{l.Row}, nil)
		if err != nil {
			return nil, err
		}
		m = &made[0]
	}
	if judge != nil {
		if refusal := judge.Judge(m); refusal != nil {
			return m, refusal
		}
	}
	return m, nil
}

// try sends one message alone, and gives why it is refused, or what ended the session.
func (o *release) try(read, publish context.Context, r *run, e *entry, m *sink.Message, l *Letter) error {
	var p parcel
	p.send(m, l)
	err := r.deliver(read, publish, r.tryer(), e, &p)
	switch {
	case o.alone == 0:
	case err == nil || r.isolates(m): // others like m are sent alone anyway
		o.alone--
	default: // there may be more like it
		o.alone = sentAgain
	}
	return err
}

// flush sends a parcel. An event of it that is refused ends the session. In the next one they
// go one by one, unless the sink knows now which of them to have alone.
func (o *release) flush(read, publish context.Context, r *run, e *entry, p *parcel) error {
	if p.letters == 0 {
		return nil
	}
	if r.committer != nil { // a refusal makes void what is not committed
		if err := r.saved(read); err != nil {
			return err
		}
	}
	err := r.deliver(read, publish, r.sink.Publish, e, p)
	refusal := refusalOf(err)
	if refusal == nil || fault.As(err) != nil {
		return err
	}
	if !r.isolates(refusal.Message) {
		o.alone = sentAgain
	}
	return errRefused
}

// isolates reports whether the sink expects that m may be rejected, and wants it sent alone.
func (r *run) isolates(m *sink.Message) bool {
	isolator, ok := r.sink.(sink.Isolator)
	return ok && isolator.Isolate(m)
}

// part gives the entry that a refused event of a topic goes on waiting in, or the error
// that ends the release.
func (o *release) part(ctx context.Context, r *run, e *entry, m *sink.Message, l *Letter, refused error) (*entry, error) {
	refusal := refusalOf(refused)
	switch {
	case refusal == nil:
		return nil, refused
	case !e.Whole || refusal.TopicWide:
		return nil, stillRefused(e, l.Event(), refused)
	}
	place := checkpoint.Refused{ID: l.Event(), Table: l.Row.Table.String(), Reason: refusal.Reason}
	own, err := r.open(ctx, place, cmp.Or(m, l.Known), refusal)
	if err != nil {
		return nil, err
	}
	r.reject(place)
	o.apart[own.ID] = stillRefused(own, l.Event(), refused)
	return own, nil
}

// rest names what of a topic stays parked.
func (o *release) rest(r *run) error {
	maps.DeleteFunc(o.apart, func(id string, _ *fault.Error) bool { return r.parking.byID[id] == nil })
	if len(o.apart) == 0 {
		return nil
	}
	first := slices.Min(slices.Collect(maps.Keys(o.apart)))
	more := ""
	if n := len(o.apart) - 1; n > 0 {
		more = fmt.Sprintf(", and %d more", n)
	}
	return fault.Refused(o.apart[first].Fix, o.apart[first].Err, "%q is released, but for events that are refused on their own: they stay parked, with what waits behind them, as %q%s", o.id, first, more)
}

// stillRefused tells why a release ends at an event.
func stillRefused(e *entry, event string, err error) *fault.Error {
	fix := "Mend the cause, then release it again."
	refusal := refusalOf(err)
	switch {
	case refusal == nil || refusal.Fix == "":
	case refusal.TopicWide: // this one ends in a command
		fix = "Release it again after this. " + refusal.Fix
	default:
		fix = refusal.Fix + " Then release it again."
	}
	if refusal == nil || !refusal.TopicWide {
		fix += fmt.Sprintf(" Or leave that event out and release the rest: outboxd parked release %s --skip %s --reason TEXT", cmdline.ShellQuote(e.ID), cmdline.ShellQuote(cmdline.EventID(event)))
	}
	return fault.Refused(fix, err, "event %q, which is parked as %q, is still refused; it stays parked, with what waits behind it", event, e.ID)
}

// parcel is what a release gives the sink at once: letters that stand in a row.
type parcel struct {
	letters int
	next    int64          // offset behind them
	sent    []sink.Message // those that go where they belong
	kept    []sink.Message // those that go on waiting, written anew, in parts …
	own     []*entry       // … the last of which has the entry that the letter waits in now
}

func (p *parcel) send(m *sink.Message, l *Letter) {
	p.sent = append(p.sent, *m)
	p.letters, p.next = p.letters+1, l.Next
}

func (p *parcel) keep(parts []sink.Message, own *entry, l *Letter) {
	p.kept = append(p.kept, parts...)
	p.own = append(append(p.own, make([]*entry, len(parts)-1)...), own)
	p.letters, p.next = p.letters+1, l.Next
}

// deliver gives the sink a parcel of e and waits for the answer: all of it is dealt with
// then, or nothing. A refusal is given as it is; unless the sink goes on, the session is over.
func (r *run) deliver(read, publish context.Context, by publisher, e *entry, p *parcel) error {
	messages := slices.Concat(p.sent, p.kept)
	t := &ticket{again: true, rows: p.letters, oldest: time.Now()}
	for i := range messages {
		t.bytes += int64(messages[i].Size())
	}
	var refused error
	err := r.hand(read, publish, by, t, messages, func(err error) error {
		if refusal := refusalOf(err); refusal != nil {
			refused = err
			for i, own := range p.own {
				if refusal.Message == &messages[len(p.sent)+i] {
					refused = letterRefused(err, cmp.Or(own, e))
				}
			}
			return fmt.Errorf("%w: %s", errRefused, err.Error()) // ends the session, not the run
		}
		if err != nil {
			return err
		}
		r.parking.change(e, func(e *entry) {
			e.passed(p.letters, p.next)
			for i, own := range p.own {
				if own != nil {
					own.add(messages[len(p.sent)+i].Behind)
				}
			}
		})
		r.tracker.touch()
		if len(p.sent) > 0 {
			r.count(delivery{runs: runsOf(messages[:len(p.sent)]), oldest: t.oldest})
		}
		r.deadLettered(p.letters - len(p.sent))
		return nil
	})
	if err == nil {
		err = r.tracker.idle(read)
	}
	if (err == nil || errors.Is(err, errOver)) && refused != nil { // else it may be under way still
		return refused
	}
	return err
}
