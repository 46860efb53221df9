package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// startWithHeldSave starts an instance behind a proxy that holds its first save after prepare, and kills the instance.
// deliver lets that save reach the broker.
func (f *fixture) startWithHeldSave(prepare func(*harness.Process)) (deliver func()) {
	f.t.Helper()
	proxy, err := kafkaproxy.New(harness.Brokers(f.t)[0])
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(proxy.Close)
	var p *harness.Process
	if prepare != nil {
		p = f.start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
		prepare(p)
	}
	held := proxy.HoldProduce(f.recordKey("place"))
	if prepare == nil {
		p = f.start("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	} else {
		f.commit(5)
	}
	harness.Eventually(f.t, "a save is held", held.Caught)
	p.Kill()
	return func() {
		if err := held.Deliver(); err != nil {
			f.t.Fatal(err)
		}
	}
}

//test:tier core=postgres
func TestLateSaveDoesNotMoveCheckpointBack(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql-nogtid", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withTopics()
		deliver := f.startWithHeldSave(func(p *harness.Process) { p.WaitActive(t) })
		f.deliverAndStop(20)
		duplicates := len(harness.Records(t, f.topics...)) - len(f.committedEvents()) // of the kill
		deliver()

		p := f.startActive()
		f.commit(5)
		f.finish(p, "a late save", duplicates)
	})
}

func TestLateFirstSaveDoesNotRepeatFirstStart(t *testing.T) {
	t.Parallel()
	for _, delivery := range []string{"at-least-once", "exactly-once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"mysql-nogtid", inTopic, harness.Plain}).withName()
			if delivery == "exactly-once" {
				f.exactlyOnce()
			}
			f.withTopics().env["OUTBOXD_START"] = "now"
			deliver := f.startWithHeldSave(nil)
			f.deliverAndStop(5)
			deliver()

			f.commit(5)
			p := f.startActive()
			if strings.Contains(p.Log(), "first start") {
				t.Fatal("the connector made another first start")
			}
			f.finish(p, "a late first save", 0)
		})
	}
}
