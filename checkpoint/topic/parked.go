package topic

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
)

// loadParked loads the parked entries of c, and fails unless it finds as many as the checkpoint record has counted.
func (s *Store) loadParked(ses *session, c *checkpoint.Checkpoint, entries int) error {
	if entries == 0 {
		return nil
	}
	found, damaged, err := s.readParked(ses, entries)
	if err != nil {
		return err
	}
	if damaged != nil {
		return damaged
	}
	c.Parked = found
	if len(found) != entries {
		return s.unreadableFault(kindParked, fmt.Errorf(
			"%d entries are parked, but the topic holds %d; continuing could publish events out of order",
			entries, len(found)))
	}
	return nil
}

// readParked reads count parked entries, and replaces s.parked, the store's memory of what the topic holds.
// Entries that cannot be decoded are omitted from all, and damaged is the error for one of them. err is set only if the
// topic could not be read.
func (s *Store) readParked(ses *session, count int) (all []checkpoint.Parked, damaged, err error) {
	stored := map[string]checkpoint.Parked{}
	texts := sharedTexts{}
	scan := ses.newScan(s.end)
	scan.prefix = key(s.cfg.Name, parkedKind(""))
	scan.take = func(k string, value []byte) {
		kind := strings.TrimPrefix(k, key(s.cfg.Name, ""))
		v, err := decode(kind, value)
		if err != nil {
			damaged = s.unreadableFault(kind, err)
			id := strings.TrimPrefix(kind, parkedKind(""))
			stored[id] = checkpoint.Parked{ID: id} // so that the next save deletes the record
			return
		}
		entry := v.Parked
		texts.share(&entry.Topic, &entry.Table, &entry.Reason, &entry.Detail)
		all = append(all, *entry)
		stored[entry.ID] = *entry
	}
	if err := scan.backwardsUntil(s.end, 2*firstWindow, func() bool { return len(stored) >= count }); err != nil {
		return nil, nil, err
	}
	s.parked = stored
	slices.SortFunc(all, func(a, b checkpoint.Parked) int { return strings.Compare(a.ID, b.ID) })
	return all, damaged, nil
}

// sharedTexts keeps one copy of each of the texts that many entries have in common.
type sharedTexts map[string]string

// share replaces each text with that copy.
func (t sharedTexts) share(texts ...*string) {
	for _, text := range texts {
		if known, ok := t[*text]; ok {
			*text = known
		} else {
			t[*text] = *text
		}
	}
}

// parkedChange writes or deletes the record of one parked entry.
type parkedChange struct {
	id      string
	entry   *checkpoint.Parked // nil for a tombstone
	encoded Record             // cached result of record
}

// record returns the change as part of the save of c, which supplies the record's name and time.
func (p *parkedChange) record(c checkpoint.Checkpoint) Record {
	switch {
	case p.encoded.Key != nil:
	case p.entry == nil:
		p.encoded.Key = []byte(key(c.Name, parkedKind(p.id)))
	default:
		p.encoded.Key, p.encoded.Value = encodeParked(c, p.entry)
	}
	return p.encoded
}

func parkedRecords(c checkpoint.Checkpoint, changes []parkedChange) []Record {
	records := make([]Record, len(changes))
	for i := range changes {
		records[i] = changes[i].record(c)
	}
	return records
}

// parkedChanges returns the changes that turn the stored parked entries into entries. Each entry has a record of its
// own, so that a save writes only those that changed.
func (s *Store) parkedChanges(entries []checkpoint.Parked) (changes []parkedChange) {
	// Write the entries that are new or changed, or that a failed save may have changed.
	kept := 0
	for i := range entries {
		entry := &entries[i]
		old, stored := s.parked[entry.ID]
		if stored {
			kept++
		}
		if !stored || !old.Equal(*entry) || s.parkedInDoubt[entry.ID] {
			changes = append(changes, parkedChange{id: entry.ID, entry: entry})
		}
	}
	if kept == len(s.parked) && len(s.parkedInDoubt) == 0 {
		return changes
	}

	// Write a tombstone for every other entry that the topic may hold.
	wanted := make(map[string]bool, len(entries))
	for i := range entries {
		wanted[entries[i].ID] = true
	}
	mayBeStored := slices.AppendSeq(slices.Collect(maps.Keys(s.parked)), maps.Keys(s.parkedInDoubt))
	obsolete := slices.DeleteFunc(mayBeStored, func(id string) bool { return wanted[id] })
	slices.Sort(obsolete)
	for _, id := range slices.Compact(obsolete) {
		changes = append(changes, parkedChange{id: id})
	}
	return changes
}

// undoInDoubt adds to changes what restores each other entry that a failed save may have written or deleted.
func (s *Store) undoInDoubt(changes []parkedChange) []parkedChange {
	others := maps.Clone(s.parkedInDoubt)
	for i := range changes {
		delete(others, changes[i].id)
	}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		undo := parkedChange{id: id}
		if old, stored := s.parked[id]; stored {
			undo.entry = &old
		}
		changes = append(changes, undo)
	}
	return changes
}

// parkedCountAfter returns the number of entries that the topic holds after changes.
func (s *Store) parkedCountAfter(changes []parkedChange) int {
	count := len(s.parked)
	for i := range changes {
		if _, stored := s.parked[changes[i].id]; stored {
			count--
		}
		if changes[i].entry != nil {
			count++
		}
	}
	return count
}

// recordParked notes that changes are stored. They must cover every entry that was in doubt.
func (s *Store) recordParked(changes []parkedChange) {
	if s.parked == nil {
		s.parked = map[string]checkpoint.Parked{}
	}
	for _, change := range changes {
		if change.entry == nil {
			delete(s.parked, change.id)
		} else {
			s.parked[change.id] = *change.entry
		}
	}
	if len(s.parked) == 0 { // a map keeps its memory
		s.parked = nil
	}
	clear(s.parkedInDoubt)
}
