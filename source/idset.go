package source

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sort"
	"strconv"
	"unicode/utf8"
)

// IDSet is a compact set of event ids. An id is the value of a row's id column. Integers are kept as ranges and other
// ids as 64-bit hashes, which cannot be listed. A binary id equals its text form 0x…. The zero value is empty.
type IDSet struct {
	ranges []idRange // sorted, neither overlapping nor adjacent
	hashes map[uint64]struct{}
}

type idRange struct{ first, last int64 }

// integerID parses an id that is the canonical text of an integer.
func integerID(id []byte) (int64, bool) {
	const maxLength = len("-9223372036854775808")
	if len(id) == 0 || len(id) > maxLength {
		return 0, false
	}
	n, err := strconv.ParseInt(string(id), 10, 64)
	// Formatting n again rejects "007" and "+7", which are other ids than "7".
	var text [maxLength]byte
	return n, err == nil && string(strconv.AppendInt(text[:0], n, 10)) == string(id)
}

// hashID returns the hash of an id that is not an integer. Hashes are stored, so the result must never change.
func hashID(id []byte) uint64 {
	if !utf8.Valid(id) {
		id = fmt.Appendf(nil, "0x%x", id)
	}
	sum := sha256.Sum256(id)
	return binary.BigEndian.Uint64(sum[:])
}

// Add adds id. Integers are added fastest in ascending order.
func (s *IDSet) Add(id []byte) {
	n, ok := integerID(id)
	if !ok {
		if s.hashes == nil {
			s.hashes = map[uint64]struct{}{}
		}
		s.hashes[hashID(id)] = struct{}{}
		return
	}
	i := s.search(n)
	if i < len(s.ranges) && s.ranges[i].first <= n {
		return
	}
	extendsPrevious := i > 0 && s.ranges[i-1].last == n-1
	extendsNext := i < len(s.ranges) && s.ranges[i].first == n+1
	switch {
	case extendsPrevious && extendsNext:
		s.ranges[i-1].last = s.ranges[i].last
		s.ranges = slices.Delete(s.ranges, i, i+1)
	case extendsPrevious:
		s.ranges[i-1].last = n
	case extendsNext:
		s.ranges[i].first = n
	default:
		s.ranges = slices.Insert(s.ranges, i, idRange{n, n})
	}
}

// reaches reports whether r overlaps next or ends just before it. next must not begin before r.
func (r idRange) reaches(next idRange) bool { return next.first <= r.last || next.first-1 == r.last }

// union returns a new set with the ids of s and o.
func (s *IDSet) union(o *IDSet) (u IDSet) {
	all := slices.Concat(s.ranges, o.ranges)
	slices.SortFunc(all, func(a, b idRange) int { return cmp.Compare(a.first, b.first) })
	for _, r := range all {
		if n := len(u.ranges); n > 0 && u.ranges[n-1].reaches(r) {
			u.ranges[n-1].last = max(u.ranges[n-1].last, r.last)
		} else {
			u.ranges = append(u.ranges, r)
		}
	}
	if n := len(s.hashes) + len(o.hashes); n > 0 {
		u.hashes = make(map[uint64]struct{}, n)
		maps.Copy(u.hashes, s.hashes)
		maps.Copy(u.hashes, o.hashes)
	}
	return u
}

// search returns the index of the first range that ends at or after n.
func (s *IDSet) search(n int64) int {
	return sort.Search(len(s.ranges), func(i int) bool { return s.ranges[i].last >= n })
}

// Contains reports whether id was added.
func (s *IDSet) Contains(id []byte) bool {
	if n, ok := integerID(id); ok {
		i := s.search(n)
		return i < len(s.ranges) && s.ranges[i].first <= n
	}
	if len(s.hashes) == 0 {
		return false
	}
	_, ok := s.hashes[hashID(id)]
	return ok
}

// Ranges yields the first and the last of each run of consecutive integer ids, in ascending order.
func (s *IDSet) Ranges() iter.Seq2[int64, int64] {
	return func(yield func(first, last int64) bool) {
		for _, r := range s.ranges {
			if !yield(r.first, r.last) {
				return
			}
		}
	}
}

// Len returns the number of ids.
func (s *IDSet) Len() (n int64) {
	for _, r := range s.ranges {
		n += r.last - r.first + 1
	}
	return n + int64(len(s.hashes))
}

// Size returns the number of ranges and hashes, each of which takes about 8 bytes when encoded.
func (s *IDSet) Size() int { return len(s.ranges) + len(s.hashes) }

// IsZero reports whether the set is empty.
func (s IDSet) IsZero() bool { return s.Size() == 0 }

// MarshalText encodes the set in base64: the number of ranges, each range's distance from the previous one and its
// length as varints, and then the sorted hashes.
func (s IDSet) MarshalText() ([]byte, error) {
	b := binary.AppendVarint(nil, int64(len(s.ranges)))
	var previous int64
	for _, r := range s.ranges {
		b = binary.AppendVarint(b, r.first-previous)
		b = binary.AppendVarint(b, r.last-r.first)
		previous = r.last
	}
	for _, h := range slices.Sorted(maps.Keys(s.hashes)) {
		b = binary.BigEndian.AppendUint64(b, h)
	}
	return base64.RawStdEncoding.AppendEncode(nil, b), nil
}

// UnmarshalText decodes the result of MarshalText.
func (s *IDSet) UnmarshalText(text []byte) error {
	*s = IDSet{}
	b, err := base64.RawStdEncoding.AppendDecode(nil, text)
	if err != nil {
		return errMalformedIDSet
	}
	b, ok := s.decodeRanges(b)
	if !ok || len(b)%8 != 0 { // the rest are hashes of 8 bytes each
		return errMalformedIDSet
	}

	if len(b) > 0 {
		s.hashes = make(map[uint64]struct{}, len(b)/8)
	}
	for h := range slices.Chunk(b, 8) {
		s.hashes[binary.BigEndian.Uint64(h)] = struct{}{}
	}
	return nil
}

var errMalformedIDSet = errors.New("malformed id set")

// decodeRanges adds the ranges at the start of b to an empty set, and returns the bytes after them.
func (s *IDSet) decodeRanges(b []byte) (rest []byte, ok bool) {
	count, b, ok := cutVarint(b)
	if !ok || count < 0 {
		return nil, false
	}
	var previous int64 // the end of the previous range
	for range count {
		var distance, length int64
		distance, b, ok = cutVarint(b)
		if !ok {
			return nil, false
		}
		length, b, ok = cutVarint(b)
		if !ok {
			return nil, false
		}

		first := previous + distance
		last := first + length
		if last < first || len(s.ranges) > 0 && first <= previous {
			return nil, false
		}
		s.ranges = append(s.ranges, idRange{first, last})
		previous = last
	}
	return b, true
}

// cutVarint returns the varint at the start of b, and the bytes after it.
func cutVarint(b []byte) (value int64, rest []byte, ok bool) {
	value, n := binary.Varint(b)
	if n <= 0 {
		return 0, nil, false
	}
	return value, b[n:], true
}
