package check

import (
	"net"
	"strings"
	"sync"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
)

// Frozen servers cost one timeout in all, because every check that reports one waits at the same time.
func TestCheckWaitsForAllServersAtOnce(t *testing.T) {
	t.Parallel()
	var waiting sync.WaitGroup
	// frozen returns the address of a server that hangs up only when all expected clients are waiting.
	frozen := func(clients int) string {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = listener.Close() })
		waiting.Add(clients)
		go func() {
			for n := 0; ; n++ {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				if n < clients {
					waiting.Done()
				}
				go func() {
					waiting.Wait()
					_ = conn.Close()
				}()
			}
		}()
		return listener.Addr().String()
	}
	c := configtest.Load(t, "OUTBOXD_SOURCE_URL=postgres://relay@"+frozen(1)+"/shop",
		"OUTBOXD_KAFKA_BROKERS="+frozen(3), "OUTBOXD_CHECKPOINT=kafka:checkpoints")

	results, err := Run(t.Context(), wiring.New(c), false, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"pg.reachable", "kafka.reachable"}
	if len(results) != len(want) {
		t.Fatalf("results = %+v, want %v", results, want)
	}
	for i, r := range results {
		expect.Equal(t, "id", r.ID, want[i])
		expect.Equal(t, r.ID+": status", r.Status, preflight.StatusFail)
		if strings.Contains(r.Found, "timeout") || strings.Contains(r.Found, "deadline") {
			t.Errorf("%s waited alone: %s", r.ID, r.Found)
		}
	}
}
