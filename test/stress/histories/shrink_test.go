package histories

import "slices"

// shrink returns the shortest history it finds that still has a violation of the given kind. It removes ever smaller
// runs of steps. Every step has its own seed and does nothing where it does not apply, so any subsequence is a history.
func shrink(failed *history, steps []step, kind violationKind, play func([]step) *history) *history {
	steps = steps[:min(len(steps), failed.violation(kind).step+1)]
	reruns := *shrinkFlag
	for size := max(1, len(steps)/3); size > 0; size /= 2 {
		for end := len(steps); end > 0 && reruns > 0; end -= size {
			reruns--
			shorter := slices.Delete(slices.Clone(steps), max(0, end-size), end)
			if h := play(shorter); h.violation(kind) != nil {
				failed, steps = h, shorter
			}
		}
	}
	return failed
}
