package snapshot

import "context"

// isUncounted reports whether a cursor does not say how many of the table's rows remain. The releases up to 0.5.0 store
// no counts.
func (t Table) isUncounted() bool { return t.Unread <= 0 }

// lostAtLeast returns 1 if a view lacks the last row of an uncounted table, which is the only one that is known.
func (t Table) lostAtLeast(ctx context.Context, view Counter) (int64, error) {
	last, err := view.CountLast(ctx, t)
	return max(0, 1-last), err
}
