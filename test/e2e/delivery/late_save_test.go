package delivery

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// startWithHeldSave starts an instance behind a proxy that holds its first save after prepare, and kills the instance.
// deliver lets that save reach the broker.
func startWithHeldSave(f *e2e.Fixture, prepare func(*harness.Process)) (deliver func()) {
	f.T.Helper()
	proxy, err := kafkaproxy.New(harness.Brokers(f.T)[0])
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(proxy.Close)
	var p *harness.Process
	if prepare != nil {
		p = f.Start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		prepare(p)
	}
	held := proxy.HoldProduce(f.RecordKey("place"))
	if prepare == nil {
		p = f.Start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	} else {
		f.Commit(5)
	}
	harness.Eventually(f.T, "a save is held", held.Caught)
	p.Kill()
	return func() {
		if err := held.Deliver(); err != nil {
			f.T.Fatal(err)
		}
	}
}

//test:tier core=postgres
func TestLateSaveDoesNotMoveCheckpointBack(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		deliver := startWithHeldSave(f, func(p *harness.Process) { p.WaitActive(t) })
		f.DeliverAndStop(20)
		duplicates := len(harness.Records(t, f.Topics...)) - len(f.CommittedEvents()) // of the kill
		deliver()

		p := f.StartActive()
		f.Commit(5)
		f.Finish(p, "a late save", duplicates)
	})
}

func TestLateFirstSaveDoesNotRepeatFirstStart(t *testing.T) {
	t.Parallel()
	for _, delivery := range []string{"at-least-once", "exactly-once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.Variant{Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}).WithName()
			if delivery == "exactly-once" {
				f.ExactlyOnce()
			}
			f.WithTopics().Env["OUTBOXD_START"] = harness.DatedNow
			deliver := startWithHeldSave(f, nil)
			f.DeliverAndStop(5)
			deliver()

			f.Commit(5)
			p := f.StartActive()
			if strings.Contains(p.Log(), "first start") {
				t.Fatal("the connector made another first start")
			}
			f.Finish(p, "a late first save", 0)
		})
	}
}
