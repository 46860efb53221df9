package checkpoints

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// TestMovingToAnotherKafkaCluster follows the runbook while writers are running, and then the one for removing the
// connector. Only the broker's address and the topics' names are substituted.
//
//test:tier nightly
func TestMovingToAnotherKafkaCluster(t *testing.T) {
	t.Parallel()
	oldCluster := harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA")
	harness.Exclusive(t, "kafka")
	newCluster := harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA")
	for _, c := range []struct{ service, mode string }{{"postgres", "exactly-once"}, {"mysql", "at-least-once"}} {
		t.Run(c.service+"/"+c.mode, func(t *testing.T) {
			t.Parallel()
			harness.Setenv(t, "OUTBOXD_TEST_KAFKA", oldCluster)
			f := e2e.NewFixture(t, e2e.Variant{Service: c.service, Store: e2e.InTopic, Shape: harness.Plain})
			if c.mode == "exactly-once" {
				f.ExactlyOnce()
			}
			f.WithTopics().WithDeadLetter()
			f.Env["OUTBOXD_START"] = harness.DatedNow
			f.CommitEvent("left-out", 0)
			leftOut := f.CommittedEvents()
			p := f.StartActive()
			f.Tail = nil // the writers must not wait for records in the old cluster
			writers := f.StartLoad(200)
			harness.NewTailAt(t, f.Level, f.Topics...).WaitEvents(t, 100)

			blocks := e2e.CodeBlocks(t, "operate/year.md", "Another Kafka cluster", "sh")
			f.PasteShell(blocks[0])
			p.Stop(t)
			old := harness.RecordsAt(t, f.Level, f.Topics...)
			f.PasteShell(blocks[1])
			f.Env["OUTBOXD_KAFKA_BROKERS"], f.Env["OUTBOXD_START"] = newCluster, "resume"
			f.PasteShell(strings.Replace(blocks[2], "outbox.event.order,outbox.event.invoice", strings.Join(f.Topics, ","), 1))
			p = f.StartActive()

			t.Run("in the new cluster", func(t *testing.T) { // scopes the variable, so that the old topics are cleaned up
				harness.Setenv(t, "OUTBOXD_TEST_KAFKA", newCluster)
				moved := *f
				moved.T = t
				tail := harness.NewTailAt(t, f.Level, f.Topics...)
				tail.WaitEvents(t, 100)
				moved.StopLoad(writers)
				events := e2e.Without(moved.CommittedEvents(), leftOut)
				tail.WaitEvents(t, len(events)-len(old))
				p.Stop(t)

				// Consumers read the old topics first. Each cluster's records must also be on their keys' partitions.
				records := harness.RecordsAt(t, f.Level, f.Topics...)
				inOld := map[string]bool{}
				for _, r := range old {
					inOld[e2e.EventID(r)] = true
				}
				var before, after []checker.Event
				lastOld := map[string]int64{}
				for _, e := range events {
					if inOld[string(e.ID)] {
						before, lastOld[e.Topic+string(e.Key)] = append(before, e), max(lastOld[e.Topic+string(e.Key)], e.Seq)
					} else {
						after = append(after, e)
					}
				}
				checker.Require(t, checker.Check(before, old), 0)
				checker.Require(t, checker.Check(after, records), 0)
				for _, e := range after {
					if e.Seq < lastOld[e.Topic+string(e.Key)] {
						t.Errorf("event %s is in the new cluster, but a later one of its aggregate is in the old", e.ID)
					}
				}
				moved.RequireReplay(1, 0, map[string]int{"left_out": 1}, "--id", string(leftOut[0].ID), "--dry-run") // the ledger has moved too

				moved.PasteShell(e2e.CodeBlocks(t, "migrate/moving.md", "Removing a connector", "sh")[0])
				if left, show := moved.SlotsAndPublications(), moved.Run(0, "checkpoint", "show"); left != "" || !strings.HasPrefix(show, "no checkpoint") {
					t.Errorf("after the teardown there are %q and %s", left, show)
				}
			})
		})
	}
}
