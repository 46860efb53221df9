// Package silent keeps a host that is switched off from delaying each connection to the other hosts of a URL.
package silent

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	dialTimeout   = 400 * time.Millisecond // for a host that is known to be silent
	silenceMemory = 5 * time.Minute        // after this, a silent host gets the whole connect timeout again
)

// DialFunc opens a socket.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Hosts remembers which addresses of a URL with several hosts have ignored a connection attempt for the whole
// connect timeout, as a machine does that is switched off. Later attempts wait only briefly for those. Otherwise each
// would take that long again, and a promoted server would be found up to ten seconds late.
//
// The order of the hosts stays, and one that answers again is treated like any other. It is safe for concurrent use.
type Hosts struct {
	mu    sync.Mutex
	since map[string]time.Time // by address
}

// Dialer wraps dial. connectTimeout is the limit that the caller sets for each host.
func (h *Hosts) Dialer(dial DialFunc, connectTimeout time.Duration) DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if h.isSilent(addr) {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, dialTimeout)
			defer cancel()
		}
		start := time.Now()
		conn, err := dial(ctx, network, addr)

		h.mu.Lock()
		defer h.mu.Unlock()
		switch {
		case err == nil:
			delete(h.since, addr)
		case time.Since(start) >= connectTimeout*9/10: // the caller has started its clock a little earlier
			if h.since == nil {
				h.since = map[string]time.Time{}
			}
			h.since[addr] = time.Now()
		}
		return conn, err
	}
}

func (h *Hosts) isSilent(addr string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since, ok := h.since[addr]
	return ok && time.Since(since) < silenceMemory
}
