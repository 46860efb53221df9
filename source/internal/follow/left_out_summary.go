package follow

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/outboxd/outboxd/source"
)

// rowSetOf returns the set that results if the rows, of which there must be some, are added in the order of their ids.
func rowSetOf(rows source.RowSummary) (source.RowSet, error) {
	// An IDSet can be given whole ranges only in its stored form; see IDSet.MarshalText.
	var ranges []byte
	var count, previous, highest int64
	for first, last := range rows.IDs.Ranges() {
		highest = last
		if count == source.MaxRowSetSize {
			continue
		}
		count++
		if count == source.MaxRowSetSize { // the set is full once this range has begun
			last = first
		}
		ranges = binary.AppendVarint(ranges, first-previous)
		ranges = binary.AppendVarint(ranges, last-first)
		previous = last
	}

	set := source.RowSet{MaxID: &highest, MaxCreated: rows.Newest}
	stored := append(binary.AppendVarint(nil, count), ranges...)
	err := set.IDs.UnmarshalText(base64.RawStdEncoding.AppendEncode(nil, stored))
	if set.IDs.Len() < rows.IDs.Len() {
		set.Partial = true
		set.Count = rows.IDs.Len()
	}
	return set, err
}
