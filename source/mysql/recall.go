package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// An XA transaction may be committed whose prepare we never read: it stands before the first place, or in the log
// of a MariaDB from before it took over. The server logs no decision without a prepare. So that is looked for in
// the log before the decision, file by file, and its rows are read there.

// recall gives an XA transaction that was prepared before we read the log; nil when it has no rows of ours.
type recall func(id string, decided Coordinates__b) (*PreparedXA, error)

// recaller finds what was prepared before we read the log. It belongs to a decoder.
type recaller struct {
	source *Source
	onRead func()
	stands map[string]Coordinates__b // where transactions begin that a file leaves undecided
	oldest string                    // of the files that were looked through
}

// ErrPrepareNotFound says that a prepare is in none of the files that the server still has.
var ErrPrepareNotFound = errors.New("its prepare is not in the log any more")

// recall gives what a decoder asks with; heard is called as bytes come.
func (s *Source) recall(ctx context.Context, onRead func()) recall {
	r := &recaller{source: s, onRead: onRead, stands: map[string]Coordinates__b{}}
	return func(id string, decided Coordinates__b) (*PreparedXA, error) {
		at, err := r.find(ctx, id, decided)
		if err != nil {
			return nil, err
		}
		return r.read(ctx, id, at)
	}
}

// find gives the place where a transaction begins that was prepared before it was decided.
func (r *recaller) find(ctx context.Context, id string, decided Coordinates__b) (Coordinates__b, error) {
	if at, ok := r.stands[id]; ok {
		return at, nil
	}
	q, err := r.source.Connect(ctx)
	if err != nil {
		return Coordinates__b{}, err
	}
	defer q.Disconnect()
	logs, err := r.source.BinlogFiles(ctx, q)
	if err != nil {
		return Coordinates__b{}, err
	}
	for _, l := range slices.Backward(logs) {
		if decided.Before(Coordinates__b{File: l.name}) || r.oldest != "" && !(Coordinates__b{File: l.name}).Before(Coordinates__b{File: r.oldest}) {
			continue
		}
		end := Coordinates__b{l.name, l.size}
		if l.name == decided.File {
			end = decided
		}
		if err := r.look(ctx, end); err != nil {
			return Coordinates__b{}, fmt.Errorf("look for the prepare of an XA transaction: %w", err)
		}
		r.oldest = l.name
		if at, ok := r.stands[id]; ok {
			return at, nil
		}
	}
	return Coordinates__b{}, ErrPrepareNotFound
}

// look reads a file up to a place for what is prepared there and not decided.
func (r *recaller) look(ctx context.Context, end Coordinates__b) error {
	q, err := r.source.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = q.Close() }()
	x, found := PreparedScanner(end)
	x.OnRead, x.OnSlow = r.onRead, func(at Coordinates__b) {
		r.source.log.Info("an XA transaction was committed that was prepared before the log was read from: looking for its rows", zap.Stringer("at", at), zap.Stringer("end", end))
	}
	if err := r.source.Scan(ctx, q, x); err != nil {
		return err
	}
	for id, at := range found {
		if _, later := r.stands[id]; !later {
			r.stands[id] = at
		}
	}
	return nil
}

// PreparedScanner reads a file from its beginning, and notes where the transactions begin that are prepared and not decided.
func PreparedScanner(end Coordinates__b) (*Scanner, map[string]Coordinates__b) {
	x, found := &Scanner{At: Coordinates__b{end.File, 4}, End: end}, map[string]Coordinates__b{}
	x.Wants = func(kind byte) bool {
		switch kind {
		case EventGTID, EventAnonymousGTID, EventTaggedGTID, EventMariaGTID, EventQuery, EventQueryCompressed, EventXAPrepare, EventPayload:
			return true
		}
		return false
	}
	var began Coordinates__b
	var packed Inflater
	unpack := PayloadReader{NeedsBody: func(b []byte) bool { return ParseHeader(b).Type == EventQuery }}
	handle := func(e Event) (xa bool, err error) {
		if e.Type == EventXAPrepare {
			c := Reader{Data: e.body}
			onePhase := c.Uint(1) != 0
			if id := ParseXAID(&c); onePhase {
				delete(found, id)
			} else {
				found[id] = began
			}
			return true, nil
		}
		if e.Type != EventQuery && e.Type != EventQueryCompressed {
			return false, nil
		}
		s, err := ParseStatement(e, &packed)
		statement, xa := strings.CutPrefix(string(s.text[:min(len(s.text), xaStatement)]), "XA ")
		if err != nil || !xa {
			return false, err
		}
		switch verb, id, _ := strings.Cut(strings.ToLower(statement), " "); verb {
		case "start": // of a large compressed one we see no more than that
			found[strings.TrimSpace(id)] = began
		case "commit", "rollback":
			delete(found, strings.TrimSpace(id))
		}
		return true, nil
	}
	x.OnEvent = func(e Event, from Coordinates__b) error {
		switch e.Type {
		case EventGTID, EventAnonymousGTID, EventTaggedGTID, EventMariaGTID:
			began = from
			return nil
		case EventPayload:
			err := unpack.ForEach(e, func(inner Event) error {
				if inner.Type != EventQuery && inner.Type != EventXAPrepare {
					return nil
				}
				xa, err := handle(inner)
				if err == nil && !xa {
					err = errNoXA
				}
				return err
			})
			if errors.Is(err, errNoXA) || e.size > MaxPacketSize { // of that the end did not come
				return nil
			}
			return err
		}
		_, err := handle(e)
		return err
	}
	return x, found
}

// xaStatement is more than the log's longest XA statement: a name is of 128 bytes at most, in hex.
const xaStatement = 512

var errNoXA = errors.New("no XA transaction")

// read gives a prepared transaction; nil when it has no rows of ours.
func (r *recaller) read(ctx context.Context, id string, at Coordinates__b) (*PreparedXA, error) {
	s := r.source
	r.onRead()
	defer r.onRead()
	from := StartAtOffset(Position{MariaDB: s.server.MariaDB, File: at.File, Offset: at.Offset})
	dec, err := newDecoder(s, from, zap.NewNop())
	if err != nil {
		return nil, err
	}
	dec.onUpdate = source.UpdateIgnore
	s.answer(ctx, dec, r.onRead)
	w := &walker{source: s, dec: dec, end: Coordinates__b{at.File, at.Offset + 1}, each: func(committedRows) error { return nil }}
	if err := w.read(ctx, from); err != nil {
		return nil, fmt.Errorf("read an XA transaction at its prepare: %w", err)
	}
	return dec.forgetPrepared(id), nil
}

// recalled is what was prepared before we read the log; nil when it has no rows of ours.
func (d *Decoder) recalled(id string) (*PreparedXA, error) {
	p, err := d.recall(id, Coordinates__b{d.file, d.began.from})
	switch f := fault.As(err); {
	case errors.Is(err, ErrPrepareNotFound):
		return nil, fault.Position(fault.CodePositionLost, "publish its outbox rows by hand, if it has any: compare the table with Kafka; then "+SetCommand(string(d.afterTransaction().Encode()))+" goes on behind it", nil,
			"the XA transaction %s was committed at %s:%d, and its prepare was purged from the log", id, d.file, d.pos)
	case f != nil && f.Code == fault.CodeEventRefused && f.Err == nil:
		return nil, fault.Refused("raise OUTBOXD_BUFFER_BYTES; to leave the outbox rows of this one out for good: "+SetCommand(string(d.afterTransaction().Encode())), nil,
			"the XA transaction %s, committed at %s:%d, has more outbox rows than OUTBOXD_BUFFER_BYTES", id, d.file, d.pos)
	}
	return p, err
}
