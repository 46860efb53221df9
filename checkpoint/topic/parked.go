package topic

import (
	"fmt"
	"maps"
	"reflect"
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
	found, err := s.scanKinds(ses, parkedKind(""), count)
	if err != nil {
		return nil, nil, err
	}
	s.parked = map[string]checkpoint.Parked{}
	for k, value := range found.values() {
		kind := strings.TrimPrefix(k, key(s.cfg.Name, ""))
		v, err := decode(kind, value)
		if err != nil {
			damaged = s.unreadableFault(kind, err)
			id := strings.TrimPrefix(kind, parkedKind(""))
			s.parked[id] = checkpoint.Parked{ID: id} // so that the next save deletes the record
			continue
		}
		all = append(all, *v.Parked)
		s.parked[v.Parked.ID] = *v.Parked
	}
	slices.SortFunc(all, func(a, b checkpoint.Parked) int { return strings.Compare(a.ID, b.ID) })
	return all, damaged, nil
}

// parkedChanges returns the records that turn the stored parked entries into entries. Each entry has a record of its
// own, so that a save writes only those that changed. c supplies the records' name and time.
func (s *Store) parkedChanges(c checkpoint.Checkpoint, entries []checkpoint.Parked) (records []Record) {
	// Write the entries that are new or changed, or that a failed save may have changed.
	wanted := map[string]bool{}
	for i := range entries {
		entry := &entries[i]
		wanted[entry.ID] = true
		old, stored := s.parked[entry.ID]
		if !stored || !reflect.DeepEqual(old, *entry) || s.parkedInDoubt[entry.ID] {
			k, v := encodeParked(c, entry)
			records = append(records, Record{k, v})
		}
	}

	// Write a tombstone for every other entry that the topic may hold.
	mayBeStored := slices.AppendSeq(slices.Collect(maps.Keys(s.parked)), maps.Keys(s.parkedInDoubt))
	obsolete := slices.DeleteFunc(mayBeStored, func(id string) bool { return wanted[id] })
	slices.Sort(obsolete)
	for _, id := range slices.Compact(obsolete) {
		records = append(records, Record{Key: []byte(key(c.Name, parkedKind(id)))})
	}
	return records
}

func byID(entries []checkpoint.Parked) map[string]checkpoint.Parked {
	all := make(map[string]checkpoint.Parked, len(entries))
	for _, entry := range entries {
		all[entry.ID] = entry
	}
	return all
}
