package maintain

import (
	"bytes"
	"slices"

	"github.com/outboxd/outboxd/source/database"
)

// IDsOf returns the id of each row.
func IDsOf(rows []database.Candidate) [][]byte {
	ids := make([][]byte, len(rows))
	for i := range rows {
		ids[i] = rows[i].ID
	}
	return ids
}

// RowFinder calls found for each visible row that has one of the ids.
type RowFinder func(ids [][]byte, found func(id []byte, unmarked bool)) error

// Outcome returns the result of an UPDATE that was to mark the rows with ids as delivered, and finds out why it has not
// marked some of them. updated has the id of each row that it did mark.
//
// Say that it was given 1 to 4, and marked only 1. find then looks up the others. Row 2 is marked already, which is
// fine. Row 3 is unmarked, so the UPDATE must have skipped it as locked. Row 4 is not found, so it is missing.
func Outcome(ids, updated [][]byte, find RowFinder) (database.MarkResult, error) {
	result := database.MarkResult{Marked: len(updated)}
	done := make(map[string]bool, len(updated))
	for _, id := range updated {
		done[string(id)] = true
	}
	var rest [][]byte
	for _, id := range ids {
		if !done[string(id)] {
			rest = append(rest, id)
		}
	}
	if len(rest) == 0 {
		return result, nil
	}

	anyUnmarked := make(map[string]bool, len(rest)) // has each visible id; several rows may share one
	err := find(rest, func(id []byte, unmarked bool) {
		anyUnmarked[string(id)] = anyUnmarked[string(id)] || unmarked
	})
	if err != nil {
		return result, err
	}
	for _, id := range rest {
		unmarked, visible := anyUnmarked[string(id)]
		if !visible {
			result.Missing = append(result.Missing, id)
		} else if unmarked {
			result.Locked = append(result.Locked, id)
		}
	}
	return result, nil
}

// Selection collects the rows that database.Marker.Mark has examined.
type Selection struct {
	// Keys locate the accepted rows, and IDs are their ids.
	Keys []string
	IDs  [][]byte

	refused [][]byte // the ids of the other rows
}

// Add notes whether a row was accepted.
func (s *Selection) Add(id []byte, key string, accepted bool) {
	if accepted {
		s.Keys = append(s.Keys, key)
		s.IDs = append(s.IDs, slices.Clone(id))
	} else {
		s.refused = append(s.refused, slices.Clone(id))
	}
}

// WithoutRefused returns ids without those whose rows were all refused.
func (s *Selection) WithoutRefused(ids [][]byte) [][]byte {
	return slices.DeleteFunc(slices.Clone(ids), func(id []byte) bool {
		isID := func(other []byte) bool { return bytes.Equal(other, id) }
		return slices.ContainsFunc(s.refused, isID) && !slices.ContainsFunc(s.IDs, isID)
	})
}
