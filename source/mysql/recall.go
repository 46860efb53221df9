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
type recall func(id string, decided logPlace) (*prepared, error)

// recaller finds what was prepared before we read the log. It belongs to a decoder.
type recaller struct {
	source *Source
	heard  func()
	stands map[string]logPlace // where transactions begin that a file leaves undecided
	oldest string              // of the files that were looked through
}

// errGone says that a prepare is in none of the files that the server still has.
var errGone = errors.New("its prepare is not in the log any more")

// recall gives what a decoder asks with; heard is called as bytes come.
func (s *Source) recall(ctx context.Context, heard func()) recall {
	r := &recaller{source: s, heard: heard, stands: map[string]logPlace{}}
	return func(id string, decided logPlace) (*prepared, error) {
		at, err := r.find(ctx, id, decided)
		if err != nil {
			return nil, err
		}
		return r.read(ctx, id, at)
	}
}

// find gives the place where a transaction begins that was prepared before it was decided.
func (r *recaller) find(ctx context.Context, id string, decided logPlace) (logPlace, error) {
	if at, ok := r.stands[id]; ok {
		return at, nil
	}
	q, err := r.source.connect(ctx)
	if err != nil {
		return logPlace{}, err
	}
	defer q.close()
	logs, err := r.source.logs(ctx, q)
	if err != nil {
		return logPlace{}, err
	}
	for _, l := range slices.Backward(logs) {
		if decided.before(logPlace{file: l.name}) || r.oldest != "" && !(logPlace{file: l.name}).before(logPlace{file: r.oldest}) {
			continue
		}
		end := logPlace{l.name, l.size}
		if l.name == decided.file {
			end = decided
		}
		if err := r.look(ctx, end); err != nil {
			return logPlace{}, fmt.Errorf("look for the prepare of an XA transaction: %w", err)
		}
		r.oldest = l.name
		if at, ok := r.stands[id]; ok {
			return at, nil
		}
	}
	return logPlace{}, errGone
}

// look reads a file up to a place for what is prepared there and not decided.
func (r *recaller) look(ctx context.Context, end logPlace) error {
	q, err := r.source.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = q.Close() }()
	x, found := lookForPrepared(end)
	x.heard, x.slow = r.heard, func(at logPlace) {
		r.source.log.Info("an XA transaction was committed that was prepared before the log was read from: looking for its rows", zap.Stringer("at", at), zap.Stringer("end", end))
	}
	if err := r.source.skim(ctx, q, x); err != nil {
		return err
	}
	for id, at := range found {
		if _, later := r.stands[id]; !later {
			r.stands[id] = at
		}
	}
	return nil
}

// lookForPrepared reads a file from its beginning, and notes where the transactions begin that are prepared and not decided.
func lookForPrepared(end logPlace) (*skimmer, map[string]logPlace) {
	x, found := &skimmer{at: logPlace{end.file, 4}, end: end}, map[string]logPlace{}
	x.wants = func(kind byte) bool {
		switch kind {
		case eventGTID, eventAnonymousGTID, eventTaggedGTID, eventMariaGTID, eventQuery, eventQueryCompressed, eventXAPrepare, eventPayload:
			return true
		}
		return false
	}
	var began logPlace
	var packed inflater
	unpack := unpacker{needs: func(b []byte) bool { return header(b).kind == eventQuery }}
	take := func(e event) (xa bool, err error) {
		if e.kind == eventXAPrepare {
			c := cutter{b: e.body}
			onePhase := c.fixed(1) != 0
			if id := xaID(&c); onePhase {
				delete(found, id)
			} else {
				found[id] = began
			}
			return true, nil
		}
		if e.kind != eventQuery && e.kind != eventQueryCompressed {
			return false, nil
		}
		s, err := statementOf(e, &packed)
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
	x.event = func(e event, from logPlace) error {
		switch e.kind {
		case eventGTID, eventAnonymousGTID, eventTaggedGTID, eventMariaGTID:
			began = from
			return nil
		case eventPayload:
			err := unpack.each(e, func(inner event) error {
				if inner.kind != eventQuery && inner.kind != eventXAPrepare {
					return nil
				}
				xa, err := take(inner)
				if err == nil && !xa {
					err = errNoXA
				}
				return err
			})
			if errors.Is(err, errNoXA) || e.size > maxPacket { // of that the end did not come
				return nil
			}
			return err
		}
		_, err := take(e)
		return err
	}
	return x, found
}

// xaStatement is more than the log's longest XA statement: a name is of 128 bytes at most, in hex.
const xaStatement = 512

var errNoXA = errors.New("no XA transaction")

// read gives a prepared transaction; nil when it has no rows of ours.
func (r *recaller) read(ctx context.Context, id string, at logPlace) (*prepared, error) {
	s := r.source
	r.heard()
	defer r.heard()
	from := fromFile(place{mariadb: s.server.mariadb, file: at.file, pos: at.pos})
	dec, err := newDecoder(s, from, zap.NewNop())
	if err != nil {
		return nil, err
	}
	dec.onUpdate = source.UpdateIgnore
	s.answer(ctx, dec, r.heard)
	w := &walker{source: s, dec: dec, end: logPlace{at.file, at.pos + 1}, each: func(walked) error { return nil }}
	if err := w.read(ctx, from); err != nil {
		return nil, fmt.Errorf("read an XA transaction at its prepare: %w", err)
	}
	return dec.forgetPrepared(id), nil
}

// recalled is what was prepared before we read the log; nil when it has no rows of ours.
func (d *decoder) recalled(id string) (*prepared, error) {
	p, err := d.recall(id, logPlace{d.file, d.began.from})
	switch f := fault.As(err); {
	case errors.Is(err, errGone):
		return nil, fault.Position(fault.CodePositionLost, "publish its outbox rows by hand, if it has any: compare the table with Kafka; then "+setTo(string(d.behind().position()))+" goes on behind it", nil,
			"the XA transaction %s was committed at %s:%d, and its prepare was purged from the log", id, d.file, d.pos)
	case f != nil && f.Code == fault.CodeEventRefused && f.Err == nil:
		return nil, fault.Refused("raise OUTBOXD_BUFFER_BYTES; to leave the outbox rows of this one out for good: "+setTo(string(d.behind().position())), nil,
			"the XA transaction %s, committed at %s:%d, has more outbox rows than OUTBOXD_BUFFER_BYTES", id, d.file, d.pos)
	}
	return p, err
}
