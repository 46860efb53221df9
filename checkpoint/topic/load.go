package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// load reads what the topic holds of us.
func (s *Store) load(t *session) (checkpoint.Checkpoint, error) {
	s.loaded, s.seen, s.born, s.end, s.place, s.parked = false, t.topic, incarnation{}, 0, nil, nil
	if !t.topic.exists {
		s.loaded = true
		return checkpoint.Checkpoint{}, checkpoint.ErrNone
	}
	found, err := s.look(t)
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	c, entries, err := s.judge(found)
	if err == nil {
		err = s.unpark(t, &c, entries)
	}
	switch {
	case err == nil:
		s.loaded, s.born, s.place = true, t.topic, &c // no place was ever saved without a birth
	case errors.Is(err, checkpoint.ErrNone):
		s.loaded = true
	}
	return c, err
}

// look finds our newest records, or that there are none.
func (s *Store) look(t *session) (*scan, error) {
	end, err := t.offset(sarama.OffsetNewest) // once: what is saved while we read is not ours to know
	if err != nil {
		return nil, err
	}
	s.end = end
	start, err := t.offset(sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	ours := key(s.cfg.Name, place)
	all := newScan(t.fetch(end), ours, key(s.cfg.Name, birth))
	if err := all.backwards(start, end, ours); err != nil {
		return nil, err
	}
	if !all.has(ours) {
		if err := s.doubt(t, all, end); err != nil {
			return nil, err
		}
	}
	s.log.Debug("checkpoint topic read", zap.String("topic", s.cfg.Topic),
		zap.Int("fetches", all.cost.fetches), zap.Int("records", all.cost.records))
	return all, nil
}

// Header gives a header of the record that was written last for our checkpoint, whatever became of the transaction it is
// in, and whether that is open. It is nil where there is none.
func (s *Store) Header(ctx context.Context, name string) (value []byte, open bool, err error) {
	err = s.with(ctx, func(t *session) error {
		if !t.topic.exists {
			return nil
		}
		end, err := t.offset(sarama.OffsetNewest)
		if err != nil {
			return err
		}
		start, err := t.offset(sarama.OffsetOldest)
		if err != nil {
			return err
		}
		ours := key(s.cfg.Name, place)
		all := newScan(t.fetch(end), ours)
		err = all.backwards(start, end, ours)
		if open = errors.Is(err, checkpoint.ErrOpen); err != nil && !open || all.last == nil {
			return err
		}
		for _, h := range all.last.Headers {
			if string(h.Key) == name {
				value = h.Value
			}
		}
		return nil
	})
	return value, open, err
}

// doubt looks for reasons why nothing of ours was seen other than that nothing
// is there.
func (s *Store) doubt(t *session, all *scan, end int64) error {
	if all.blank {
		first, err := t.offset(0)
		if err != nil {
			return err
		}
		if first >= 0 && first < all.lowest {
			return fmt.Errorf("the broker has a record at offset %d and did not give it", first)
		}
	}
	// Another instance saved while we read: compaction may have removed what
	// we were about to come to, and what replaced it is behind the end.
	now, err := t.offset(sarama.OffsetNewest)
	if err != nil || now == end {
		return err
	}
	late := newScan(t.fetch(now), key(s.cfg.Name, place), key(s.cfg.Name, birth))
	if err := late.window(end, now); err != nil {
		return err
	}
	for k, v := range late.newest {
		if v != nil {
			all.newest[k] = v
		}
	}
	return nil
}

// parkedRecords gives our parked records by key. Nothing tells where they stand, so
// the whole log is read for them.
func (s *Store) parkedRecords(t *session) (map[string][]byte, error) {
	start, err := t.offset(sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	all := newScan(t.fetch(s.end))
	all.prefix = key(s.cfg.Name, parkedKind(""))
	if err := all.backwards(start, s.end, ""); err != nil {
		return nil, err
	}
	found := map[string][]byte{}
	for k, value := range all.newest {
		if *value != nil {
			found[k] = *value
		}
	}
	return found, nil
}

// unpark adds to c the entries that belong to it.
func (s *Store) unpark(t *session, c *checkpoint.Checkpoint, entries int) error {
	if entries == 0 {
		return nil
	}
	found, damaged, err := s.entries(t)
	if err = cmp.Or(err, damaged); err != nil {
		return err
	}
	c.Parked = found
	if n := len(c.Parked); n != entries {
		return s.unreadable(parked, fmt.Errorf("%d entries are parked, the topic holds %d: events would overtake those that wait", entries, n))
	}
	return nil
}

// entries reads what is parked. damaged is why one of them can't be read back, which is left out.
func (s *Store) entries(t *session) (all []checkpoint.Parked, damaged, err error) {
	found, err := s.parkedRecords(t)
	if err != nil {
		return nil, nil, err
	}
	s.parked = map[string]checkpoint.Parked{}
	for k, value := range found {
		kind := strings.TrimPrefix(k, key(s.cfg.Name, ""))
		v, err := decode(kind, value)
		if err != nil {
			damaged = s.unreadable(kind, err)
			id := strings.TrimPrefix(kind, parkedKind(""))
			s.parked[id] = checkpoint.Parked{ID: id} // the next save removes it
			continue
		}
		all = append(all, *v.Parked)
		s.parked[v.Parked.ID] = *v.Parked
	}
	slices.SortFunc(all, func(a, b checkpoint.Parked) int { return strings.Compare(a.ID, b.ID) })
	return all, damaged, nil
}

// judge tells what was found, and how many parked entries belong to it.
func (s *Store) judge(found *scan) (c checkpoint.Checkpoint, entries int, err error) {
	if k := key(s.cfg.Name, place); found.has(k) {
		return s.decode(place, *found.newest[k])
	}
	k := key(s.cfg.Name, birth)
	if !found.has(k) {
		return c, 0, checkpoint.ErrNone
	}
	born, _, err := s.decode(birth, *found.newest[k])
	if err != nil {
		return c, 0, err
	}
	return c, 0, fault.Position(fault.CodePositionLost,
		"Find out what removed the record. "+recoverCheckpoint,
		nil, "the checkpoint of connector %q is gone from topic %q, although the connector was born at %s",
		s.cfg.Name, s.cfg.Topic, born.SavedAt.Format(time.RFC3339))
}

func (s *Store) decode(kind string, value []byte) (c checkpoint.Checkpoint, entries int, err error) {
	v, err := decode(kind, value)
	if err == nil {
		c, err = v.checkpoint()
	}
	switch {
	case err != nil:
		return checkpoint.Checkpoint{}, 0, s.unreadable(kind, err)
	case c.Name != s.cfg.Name:
		return checkpoint.Checkpoint{}, 0, s.foreign(c.Name)
	}
	return c, v.Entries, nil
}

const recoverCheckpoint = "To resume from the oldest position that the database still has, which may publish duplicates, run " +
	"`outboxd checkpoint set --to slot` (Postgres) or `outboxd checkpoint set --to oldest` (MySQL, MariaDB). " +
	"As a last resort, `outboxd checkpoint delete` starts over as OUTBOXD_START says, which can skip events."

func (s *Store) unreadable(kind string, cause error) error {
	return fault.Position(fault.CodeCheckpointUnreadable,
		"If a newer version of outboxd saved it, run that version: nothing is lost. Otherwise the record is damaged. "+recoverCheckpoint,
		cause, "record %q of topic %q can't be read back", key(s.cfg.Name, kind), s.cfg.Topic)
}

func (s *Store) foreign(name string) error {
	return fault.Position(fault.CodeForeign,
		"Name another topic in "+variable+", or set OUTBOXD_NAME to the name the checkpoint was saved under.",
		nil, "checkpoint topic %q: the checkpoint is for connector %q, this one is %q", s.cfg.Topic, name, s.cfg.Name)
}
