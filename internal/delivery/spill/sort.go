package spill

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"io"
	"os"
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
	return sortEntry{b, key, offset}
}

func (a sortEntry) compare(b sortEntry) int {
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.offset, b.offset))
}

// Sorted calls visit for each entry of file n, in ascending order.
func (s *Set) Sorted(n int, dir string, by SortKey, visit func(entry []byte) error) error {
	var runs sortedRuns
	defer runs.close()
	var run []sortEntry
	err := s.Each(n, func(b []byte) error {
		run = append(run, newSortEntry(b, by))
		if len(run) < s.SortLimit {
			return nil
		}
		err := runs.add(dir, run)
		run = run[:0]
		return err
	})
	if err != nil {
		return err
	}
	if runs.file != nil {
		if err := runs.add(dir, run); err != nil {
			return err
		}
		return runs.merge(by, visit)
	}
	slices.SortFunc(run, sortEntry.compare)
	for _, p := range run {
		if err := visit(p.entry); err != nil {
			return err
		}
	}
	return nil
}

// sortedRuns stores sorted runs consecutively in one file.
type sortedRuns struct {
	file *os.File
	size int64
	ends []int64
}

func (r *sortedRuns) close() {
	if r.file != nil {
		_ = r.file.Close()
		_ = os.Remove(r.file.Name())
	}
}

func (r *sortedRuns) add(dir string, run []sortEntry) (err error) {
	if r.file == nil {
		if r.file, err = os.CreateTemp(dir, "sorted"); err != nil {
			return fmt.Errorf("create a temporary file: %w", err)
		}
	}
	slices.SortFunc(run, sortEntry.compare)
	w := bufio.NewWriterSize(r.file, partBuffer)
	for _, p := range run {
		n, err := writeEntry(w, p.entry)
		if r.size += int64(n); err != nil {
			return err
		}
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("write a temporary file: %w", err)
	}
	r.ends = append(r.ends, r.size)
	return nil
}

// merge calls visit for the entries of all runs, in sorted order.
func (r *sortedRuns) merge(by SortKey, visit func(entry []byte) error) error {
	var heads runHeads
	from := int64(0)
	for _, end := range r.ends {
		h := &runHead{by: by, r: bufio.NewReaderSize(io.NewSectionReader(r.file, from, end-from), partBuffer)}
		from = end
		switch err := h.next(); {
		case err == nil:
			heads = append(heads, h)
		case !errors.Is(err, io.EOF):
			return err
		}
	}
	heap.Init(&heads)
	for len(heads) > 0 {
		h := heads[0]
		if err := visit(h.first.entry); err != nil {
			return err
		}
		switch err := h.next(); {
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

// runHead is a run being merged and its next entry.
type runHead struct {
	r     *bufio.Reader
	by    SortKey
	first sortEntry
}

func (h *runHead) next() error {
	b, err := readEntry(h.r)
	if err == nil {
		h.first = newSortEntry(b, h.by)
	}
	return err
}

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
