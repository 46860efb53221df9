package session

import (
	"context"
	"sync"
)

// InBackground calls run in a goroutine. stop cancels its context and waits for it to return.
func InBackground(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
