package maintain

import "github.com/outboxd/outboxd/source"

// Outcome completes the result of marking ids. updated has the id of each row that was just marked. find is called
// with the remaining ids, if there are any, and must report each visible row that has one of them.
func Outcome(ids, updated [][]byte, find func(ids [][]byte, found func(id []byte, unmarked bool)) error) (source.MarkResult, error) {
	result := source.MarkResult{Marked: len(updated)}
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
	pending := make(map[string]bool, len(rest))
	if err := find(rest, func(id []byte, unmarked bool) { pending[string(id)] = pending[string(id)] || unmarked }); err != nil {
		return result, err
	}
	for _, id := range rest {
		if unmarked, visible := pending[string(id)]; !visible {
			result.Missing = append(result.Missing, id)
		} else if unmarked {
			result.Locked = append(result.Locked, id)
		}
	}
	return result, nil
}
