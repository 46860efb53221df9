package accounting

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// The records are deleted after a command has listed the topics' offsets, and before it fetches them.
func TestCommandsContinuePastRecordsThatExpireMeanwhile(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Types = f.Types[:1]
	proxy, err := kafkaproxy.New(harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	runDuringExpiry := func(wantOutput string, args ...string) {
		t.Helper()
		held := proxy.HoldFetch(f.Topics[0])
		c := f.Command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		c.Args = args
		p := harness.Start(t, c)
		harness.Eventually(t, "a fetch is held", held.Caught)
		harness.DeleteRecords(t, f.Topics...)
		if err := held.Deliver(); err != nil {
			t.Fatal(err)
		}
		if code := p.Wait(t); code != 0 {
			t.Errorf("%s exited with %d:\n%s%s", args[0], code, p.Stdout(), p.Log())
		}
		expect.Contains(t, "the output of "+args[0], p.Stdout(), wantOutput)
	}

	f.DeliverAndStop(10)
	runDuringExpiry(`"expired"`, "verify", "--json")

	f.DeliverAndStop(10)
	delivered := f.CommittedEvents()
	f.Commit(10)
	f.LosePosition()
	runDuringExpiry(`"published"`, "recover", "--yes", "--json")
	f.RequireDelivered("a recovery during expiry", e2e.Without(f.CommittedEvents(), delivered), 0)
}
