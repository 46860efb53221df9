package lookup

import "sort"

// span is a range of offsets that includes from, and excludes to.
type span struct{ from, to int64 }

func (s span) isEmpty() bool { return s.from >= s.to }

func (s span) contains(offset int64) bool { return s.from <= offset && offset < s.to }

// including returns the smallest span that has s and offset.
func (s span) including(offset int64) span {
	if s.isEmpty() {
		return span{offset, offset + 1}
	}
	return span{min(s.from, offset), max(s.to, offset+1)}
}

// spans is a set of offsets. Its spans are in order, and do not touch. No method changes its receiver.
type spans []span

func (s spans) with(added span) spans {
	if added.isEmpty() {
		return s
	}
	first := sort.Search(len(s), func(i int) bool { return s[i].to >= added.from })
	last := first
	for ; last < len(s) && s[last].from <= added.to; last++ {
		added = span{min(added.from, s[last].from), max(added.to, s[last].to)}
	}
	return append(append(s[:first:first], added), s[last:]...)
}

func (s spans) without(removed span) (rest spans) {
	if removed.isEmpty() {
		return s
	}
	for _, one := range s {
		rest = rest.with(span{one.from, min(one.to, removed.from)}).with(span{max(one.from, removed.to), one.to})
	}
	return rest
}

// firstGap returns the first offsets in within that s lacks. It is empty if there are none.
func (s spans) firstGap(within span) span {
	i := sort.Search(len(s), func(i int) bool { return s[i].to > within.from })
	if i < len(s) && s[i].from <= within.from {
		within.from = s[i].to
		i++
	}
	if i < len(s) {
		within.to = min(within.to, s[i].from)
	}
	return within
}

func (s spans) contains(offset int64) bool { return s.firstGap(span{offset, offset + 1}).isEmpty() }
