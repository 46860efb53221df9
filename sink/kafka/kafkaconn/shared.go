package kafkaconn

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Shared is the state that the clients of one connector have in common. They must all have the same bootstrap brokers
// and the same Security, because one may get a connection that another has authenticated.
//
// It needs no closing: the watch runs only while a client has a connection, and idle connections are kept only during
// ReuseConnections.
type Shared struct {
	watch *watch
	// throttle is the latest throttled fetch. One is enough, because a quota applies to a client id.
	throttle atomic.Pointer[FetchThrottle]

	mu    sync.Mutex
	users int   // calls of ReuseConnections that are not released
	pool  *pool // nil without users
}

// NewShared returns the state for the clients of a cluster with these bootstrap brokers.
func NewShared(brokers []string) *Shared {
	return &Shared{watch: newWatch(slices.Sorted(slices.Values(brokers)))}
}

// shared returns c.Shared, or else a state that no other client has.
func (c Cluster) shared() *Shared {
	if c.Shared == nil {
		return NewShared(c.Brokers)
	}
	return c.Shared
}

// ReuseConnections makes the clients that have c.Shared reuse each other's connections, until release is called. That
// closes the idle ones.
func (c Cluster) ReuseConnections() (release func()) {
	s := c.shared()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users == 0 {
		s.pool = &pool{idle: map[string][]*transport{}}
	}
	s.users++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.users--
		if s.users == 0 {
			s.pool.close()
			s.pool = nil
		}
	})
}

// currentPool returns nil if connections are not reused.
func (s *Shared) currentPool() *pool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pool
}
