package client

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestPinnedAddressIsStaleOnceNoHostResolvesToIt(t *testing.T) {
	t.Parallel()
	for pinned, want := range map[string]bool{"": false, "127.0.0.1:1": false, "127.0.0.2:2": false, "127.0.0.3:1": true, "127.0.0.1:2": true} {
		c := Client{URL: "postgres://u@127.0.0.1:1,127.0.0.2:2/d", PinnedAddr: pinned}
		expect.Equal(t, pinned+" is stale", c.PinnedAddrIsStale(t.Context()), want)
	}
}
