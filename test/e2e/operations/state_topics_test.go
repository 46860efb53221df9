package operations

import (
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withStateUnder gives the checkpoint and dead-letter topics names that fit the template that it returns.
func withStateUnder(f *e2e.Fixture, prefix string) (template string) {
	harness.DeleteTopicsLater(f.T, prefix+"positions", prefix+"letters")
	f.Store = e2e.InTopic
	f.Set("OUTBOXD_CHECKPOINT=kafka:"+prefix+"positions", "OUTBOXD_DEAD_LETTER_TOPIC="+prefix+"letters")
	return "OUTBOXD_TOPIC=" + prefix + "{aggregate_type}"
}

func TestStateTopicsAreNotTakenForEventTopics(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql"))
	prefix := harness.Unique("shop-") + "."
	template := withStateUnder(f, prefix)
	active := f.StartActive()
	harness.CreateTopics(t, 1, prefix+"letters", "shadow."+prefix+"positions")
	harness.ProduceWithSarama(t, prefix+"letters", harness.NumberedKeys(1), []byte("{}"), nil)
	f.Set(template)

	t.Run("check", func(t *testing.T) {
		if problem := f.Problem("kafka.compression"); problem.ID != "" {
			t.Errorf("check has sampled a state topic: %s", problem.Found)
		}
	})
	t.Run("verify", func(t *testing.T) {
		p := harness.Start(t, f.CommandWithArgs("verify", "--against", "shadow."))
		e2e.RequireExit(t, p, 2, "config_invalid", "no topic exists both with and without")
	})
	standby := f.Start()
	requireBlocked(f, standby, "so every event would be rejected")
	standby.Stop(t)
	active.Stop(t)
}

// Compaction would remove such an event, and one with the connector's name as its key would replace the checkpoint.
func TestEventIsNotPublishedToTheCheckpointTopic(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql"))
	prefix := harness.Unique("shop-") + "."
	f.Set(withStateUnder(f, prefix))
	p := f.StartActive()
	f.Types[0] = "positions"
	f.CommitEvent("a", 10)
	e2e.RequireExit(t, p, 4, "event_refused", "bad_topic", "holds the checkpoint")
	if report := f.Verify(0).Report; report.Records > 0 {
		t.Errorf("verify has read %d records of the checkpoint topic", report.Records)
	}

	f.Topics = []string{prefix + "events.positions"}
	f.WithTopics().Set("OUTBOXD_TOPIC=" + prefix + "events.{aggregate_type}")
	p = f.StartActive()
	f.Tail.WaitEvents(t, 1)
	p.Stop(t)
}

// A connector that is pointed at the wrong cluster finds neither its checkpoint nor its events there.
func TestDeadLettersDoNotShowThatTheClusterHasTheEvents(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.DeliverAndStop(3)
	prefix := harness.Unique("shop-") + "."
	f.Set(withStateUnder(f, prefix))
	harness.CreateTopics(t, 1, prefix+"letters")
	harness.Produce(t, prefix+"letters", "another connector's", []byte("{}"))
	e2e.RequireText(t, f.Problem("checkpoint.place").Found, "neither the checkpoint", true)
}
