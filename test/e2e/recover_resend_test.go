package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The broker rejects an event after later ones have reached other partitions. The first recovery then resends the earlier
// events and stops, so their keys end in an old event until the second one continues that resend.
func TestRecoverFinishesResend(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withLimitedTopics()
	f.deliverAndStop(5)
	f.commit(200)
	f.commitOversized()
	f.commit(200)
	f.losePosition()
	requireExit(t, f.runProcess(4, "recover", "--yes"), 4, "event_refused")
	harness.SetTopicConfig(t, f.topics[0], "max.message.bytes", "1000000")
	f.run(0, "recover", "--yes")
	f.requireDelivered("recovered in two attempts", f.committedEvents(), 400)
}

// One instance parks three events and dies before it saves. Its successor dies after it has parked the first of them again.
func TestAutoRecoveryFinishesResendOfLetters(t *testing.T) {
	eachExclusive(t, bothSources(0), func(t *testing.T, v variant) {
		v.shape, v.store = harness.Plain, inFile
		f := newRecoveringFixture(t, v).withLimitedTopics()
		letters, file := f.withDeadLetter(), filepath.Join(f.dir, checkpointFile)
		parkAndStop := func(total int, sizes ...int) {
			p := f.startActive()
			for _, size := range sizes {
				f.commitEvent("parked", size)
			}
			harness.Eventually(t, "the events are parked", func() bool { return f.parkedList()[f.topics[0]+"/parked"] == total })
			p.Stop(t)
		}
		parkAndStop(1, 30000)
		saved, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		parkAndStop(4, 1, 1, 1)
		if err := os.WriteFile(file, saved, 0o600); err != nil {
			t.Fatal(err)
		}
		harness.ProduceCopy(t, harness.Records(t, letters)[1])
		f.commitEvent("parked", 1)
		f.losePosition()

		f.setSizeLimit("1000000")
		f.recoverAndStop()
		p := f.startActive()
		f.run(0, "parked", "release", "--all", "--yes")
		f.finish(p, "released", 3)
	})
}
