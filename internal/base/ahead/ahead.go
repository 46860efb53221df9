// Package ahead starts steps before their results are needed, so that their round trips overlap. The caller still takes
// the results one after another, so the order of its output, and which error it reports, do not depend on timing.
package ahead

import (
	"context"
	"sync"
)

// Group owns the goroutines of some steps.
type Group struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// NewGroup returns a group, and the context for its steps. The caller must close the group.
func NewGroup(ctx context.Context) (*Group, context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	return &Group{cancel: cancel}, ctx
}

// Close cancels the steps whose results were not needed, and waits for them.
func (g *Group) Close() {
	g.cancel()
	g.running.Wait()
}

// Go runs a step that has no result in a goroutine.
func (g *Group) Go(step func()) { g.running.Go(step) }

// Start runs step in a goroutine. It returns a function that waits for the result, which any goroutine may call any
// number of times.
func Start[T any](g *Group, step func() T) func() T {
	result := sync.OnceValue(step)
	g.Go(func() { result() })
	return result
}

// Start2 is Start for a step with two results.
func Start2[T, U any](g *Group, step func() (T, U)) func() (T, U) {
	results := sync.OnceValues(step)
	g.Go(func() { results() })
	return results
}
