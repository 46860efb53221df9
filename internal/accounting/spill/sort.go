package spill

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sort"
)

// maxSortEntries is the number of entries sorted in memory. Larger inputs use an external merge sort.
const maxSortEntries = 1 << 16

// A SortKey returns what an entry is ordered by: key, then offset.
type SortKey func(entry []byte) (key []byte, offset int64)

// sortEntry is an entry with its sort key.
type sortEntry struct {
	entry, key []byte
	offset     int64
}

func newSortEntry(b []byte, by SortKey) sortEntry {
	key, offset := by(b)
	return sortEntry{entry: b, key: key, offset: offset}
}

func (a sortEntry) compare(b sortEntry) int {
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.offset, b.offset))
}

// Sorted calls visit for each entry of file n, in ascending order. If the file has SortLimit entries or more, it sorts
// that many at a time, writes each such run to another file, and merges the runs.
func (s *Set) Sorted(n int, by SortKey, visit func(entry []byte) error) error {
	runs := sortedRuns{file: File{Dir: s.dir, Prefix: "sorted", BufferSize: fileBuffer}}
	defer runs.file.Close()
	var run []sortEntry
	err := s.Each(n, func(b []byte) error {
		run = append(run, newSortEntry(b, by))
		if len(run) < s.SortLimit {
			return nil
		}
		err := runs.add(run)
		run = run[:0]
		return err
	})
	if err != nil {
		return err
	}
	if len(runs.ends) > 0 {
		if err := runs.add(run); err != nil {
			return err
		}
		return runs.merge(by, visit)
	}
	slices.SortFunc(run, sortEntry.compare)
	for _, e := range run {
		if err := visit(e.entry); err != nil {
			return err
		}
	}
	return nil
}

// sortedRuns stores sorted runs consecutively in one file.
type sortedRuns struct {
	file File
	ends []int64 // the offset after each run
}

// add sorts a run and appends it.
func (r *sortedRuns) add(run []sortEntry) error {
	slices.SortFunc(run, sortEntry.compare)
	head := make([]byte, 0, binary.MaxVarintLen64)
	for _, e := range run {
		if err := writeEntry(&r.file, head, e.entry); err != nil {
			return err
		}
	}
	r.ends = append(r.ends, r.file.Size())
	return nil
}

// runHead is a run that is being merged, and its next entry.
type runHead struct {
	sortEntry
	rest *bufio.Reader
}

// merge calls visit for the entries of all runs, in sorted order.
func (r *sortedRuns) merge(by SortKey, visit func(entry []byte) error) error {
	var heads []*runHead // in ascending order
	advance := func(run *bufio.Reader) error {
		b, err := readEntry(run)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		next := newSortEntry(b, by)
		i := sort.Search(len(heads), func(i int) bool { return heads[i].compare(next) > 0 })
		heads = slices.Insert(heads, i, &runHead{next, run})
		return nil
	}

	from := int64(0)
	for _, end := range r.ends {
		run, err := r.file.Section(from, end)
		if err != nil {
			return err
		}
		if err := advance(bufio.NewReaderSize(run, fileBuffer)); err != nil {
			return err
		}
		from = end
	}
	for len(heads) > 0 {
		lowest := heads[0]
		heads = slices.Delete(heads, 0, 1)
		if err := visit(lowest.entry); err != nil {
			return err
		}
		if err := advance(lowest.rest); err != nil {
			return err
		}
	}
	return nil
}
