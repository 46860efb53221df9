package silent

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestSilentHostIsWaitedForOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const connectTimeout, never = 10 * time.Second, time.Hour
		var answersAfter time.Duration
		dial := new(Hosts).Dialer(func(ctx context.Context, _, _ string) (net.Conn, error) {
			select {
			case <-time.After(answersAfter):
				return &net.TCPConn{}, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}, connectTimeout)
		wait := func(addr string, delay, limit time.Duration) time.Duration {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			answersAfter = delay
			start := time.Now()
			_, _ = dial(ctx, "tcp", addr)
			return time.Since(start)
		}

		wait("a", never, time.Second) // the caller gives up, which says little about the host
		expect.Equal(t, "the first whole attempt", wait("a", never, connectTimeout), connectTimeout)
		expect.Equal(t, "the next attempt", wait("a", never, connectTimeout), dialTimeout)
		expect.Equal(t, "another, slow host", wait("b", 3*time.Second, connectTimeout), 3*time.Second)

		time.Sleep(silenceMemory)
		expect.Equal(t, "an attempt much later", wait("a", never, connectTimeout), connectTimeout)

		wait("a", time.Millisecond, connectTimeout)
		expect.Equal(t, "a slow attempt after an answer", wait("a", 3*time.Second, connectTimeout), 3*time.Second)
	})
}
