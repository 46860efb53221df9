package harness

import (
	"net"
	"strconv"
	"sync"
	"testing"
)

// Each test process reserves a range below the ephemeral ports. A port chosen by the kernel could be taken by another
// process before the binary listens on it.
const (
	firstFreePort, lastFreePort = 10000, 19999
	rangeSize                   = 500
)

var freePorts struct {
	sync.Mutex
	claim net.Listener // listens on the first port to reserve the range
	first int
	next  int
}

// FreeAddr returns an unused loopback address. It is not returned again until the range is used up.
func FreeAddr(t testing.TB) string {
	t.Helper()
	freePorts.Lock()
	defer freePorts.Unlock()
	for port := firstFreePort; freePorts.claim == nil; port += rangeSize {
		if port > lastFreePort {
			t.Fatal("no free range of ports: too many test processes are running")
		}
		freePorts.claim, _ = net.Listen("tcp", loopback(port))
		freePorts.first = port
	}
	for range rangeSize {
		freePorts.next = freePorts.next%(rangeSize-1) + 1
		addr := loopback(freePorts.first + freePorts.next)
		if l, err := net.Listen("tcp", addr); err == nil {
			_ = l.Close()
			return addr
		}
	}
	t.Fatalf("no free port after %d", freePorts.first)
	return ""
}

func loopback(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }
