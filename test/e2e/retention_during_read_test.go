package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// The records are deleted after a command has listed the topics' offsets, and before it fetches them.
func TestCommandsContinuePastRecordsThatExpireMeanwhile(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.types = f.types[:1]
	proxy, err := kafkaproxy.New(harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	runDuringExpiry := func(wantOutput string, args ...string) {
		t.Helper()
		held := proxy.HoldFetch(f.topics[0])
		c := f.command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		c.Args = args
		p := harness.Start(t, c)
		harness.Eventually(t, "a fetch is held", held.Caught)
		harness.DeleteRecords(t, f.topics...)
		if err := held.Deliver(); err != nil {
			t.Fatal(err)
		}
		if code := p.Wait(t); code != 0 {
			t.Errorf("%s exited with %d:\n%s%s", args[0], code, p.Stdout(), p.Log())
		}
		expect.Contains(t, "the output of "+args[0], p.Stdout(), wantOutput)
	}

	f.deliverAndStop(10)
	runDuringExpiry(`"expired"`, "verify", "--json")

	f.deliverAndStop(10)
	delivered := f.committedEvents()
	f.commit(10)
	f.losePosition()
	runDuringExpiry(`"published"`, "recover", "--yes", "--json")
	f.requireDelivered("a recovery during expiry", without(f.committedEvents(), delivered), 0)
}
