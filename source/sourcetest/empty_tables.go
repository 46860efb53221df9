package sourcetest

import "context"

// WaitingCommits returns none.
func (Empty) WaitingCommits(context.Context) ([]string, error) { return nil, nil }
