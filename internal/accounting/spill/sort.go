package spill

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"io"
	"slices"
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

// merge calls visit for the entries of all runs, in sorted order.
func (r *sortedRuns) merge(by SortKey, visit func(entry []byte) error) error {
	heads, err := r.open(by)
	if err != nil {
		return err
	}
	heap.Init(&heads)
	for len(heads) > 0 {
		lowest := heads[0]
		if err := visit(lowest.first.entry); err != nil {
			return err
		}
		err := lowest.next()
		switch {
		case errors.Is(err, io.EOF):
			heap.Pop(&heads)
		case err != nil:
			return err
		default:
			heap.Fix(&heads, 0)
		}
	}
	return nil
}

// open reads the first entry of each run.
func (r *sortedRuns) open(by SortKey) (runHeads, error) {
	var heads runHeads
	from := int64(0)
	for _, end := range r.ends {
		run, err := r.file.Section(from, end)
		if err != nil {
			return nil, err
		}
		from = end

		head := &runHead{r: bufio.NewReaderSize(run, fileBuffer), by: by}
		err = head.next()
		if errors.Is(err, io.EOF) { // the last run may be empty
			continue
		}
		if err != nil {
			return nil, err
		}
		heads = append(heads, head)
	}
	return heads, nil
}

// runHead is a run being merged and its next entry.
type runHead struct {
	r     *bufio.Reader
	by    SortKey
	first sortEntry
}

// next reads the run's next entry into h.first. It returns io.EOF after the last.
func (h *runHead) next() error {
	b, err := readEntry(h.r)
	if err != nil {
		return err
	}
	h.first = newSortEntry(b, h.by)
	return nil
}

// runHeads is a heap.Interface with the lowest next entry on top.
type runHeads []*runHead

func (h runHeads) Len() int           { return len(h) }
func (h runHeads) Less(i, j int) bool { return h[i].first.compare(h[j].first) < 0 }
func (h runHeads) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeads) Push(x any)        { *h = append(*h, x.(*runHead)) }
func (h *runHeads) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
