package client

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	silentDialTimeout = 400 * time.Millisecond // for a host that is known to be silent
	silenceMemory     = 5 * time.Minute        // after this, a silent host gets the whole connect timeout again
)

// SilentHosts remembers which addresses of a URL with several hosts have ignored a connection attempt for the whole
// connect timeout, as a machine does that is switched off. Later attempts wait only briefly for those. Otherwise each
// would take that long again, and a promoted standby would be found up to ten seconds late.
//
// The order of the hosts stays, and one that answers again is treated like any other. It is safe for concurrent use.
type SilentHosts struct {
	mu    sync.Mutex
	since map[string]time.Time // by address
}

// dialer wraps dial. connectTimeout is the limit that pgx sets for each host.
func (h *SilentHosts) dialer(dial pgconn.DialFunc, connectTimeout time.Duration) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if h.isSilent(addr) {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, silentDialTimeout)
			defer cancel()
		}
		start := time.Now()
		conn, err := dial(ctx, network, addr)

		h.mu.Lock()
		defer h.mu.Unlock()
		switch {
		case err == nil:
			delete(h.since, addr)
		case time.Since(start) >= connectTimeout*9/10: // pgx has started its clock a little earlier
			if h.since == nil {
				h.since = map[string]time.Time{}
			}
			h.since[addr] = time.Now()
		}
		return conn, err
	}
}

func (h *SilentHosts) isSilent(addr string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since, ok := h.since[addr]
	return ok && time.Since(since) < silenceMemory
}
