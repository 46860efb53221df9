package hostedkafka

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// MSK reports its limit on the rate of new connections as an authentication failure.
func TestMSKConnectionRateLimitIsRetried(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	g := newGateway(t, service{authenticate: func(string) string {
		if attempts.Add(1)%3 == 1 {
			return "[1b9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed]: Too many connects"
		}
		return ""
	}})
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("canary-token"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := harness.NewOutbox(t, "postgres", 3)
	o.Env["OUTBOXD_KAFKA_BROKERS"], o.Env["OUTBOXD_KAFKA_SASL_MECHANISM"], o.Env["OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE"] = g.addr.String(), "OAUTHBEARER", token
	o.Run(t, 0, "check")
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 100)
	o.Finish(t, p, "a connection rate limit", 0)
}
