package delivery

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Events for a missing topic wait, and are delivered in order once it is created. Other topics are not delayed. With
// exactly-once delivery the events wait in the dead-letter topic.
//
//test:tier nightly=postgres
func TestMissingTopicDoesNotBlockOtherTopics(t *testing.T) {
	e2e.EachAlternatingMode(t, 1, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}, func(t *testing.T, f *e2e.Fixture) {
		exactlyOnce := f.Level == checker.Committed
		if exactlyOnce {
			f.WithDeadLetter()
			f.Env["OUTBOXD_ON_REJECT"] = "stop"
		}
		harness.CreateTopics(t, e2e.Partitions, f.Topics[1])
		p := f.StartActive()
		f.CommitEvent("first", 10)
		f.Commit(300)
		otherEvents := 0
		for _, e := range f.CommittedEvents() {
			if e.Topic == f.Topics[1] {
				otherEvents++
			}
		}
		harness.NewTailAt(t, f.Level, f.Topics[1]).WaitEvents(t, otherEvents)
		harness.Eventually(t, "the status names the topic", func() bool {
			if exactlyOnce {
				return f.ParkedList()[f.Topics[0]] == len(f.CommittedEvents())-otherEvents
			}
			return strings.Contains(fmt.Sprint(p.Status()), "topic does not exist, waiting for it: \""+f.Topics[0])
		})
		harness.CreateTopics(t, e2e.Partitions, f.Topics[0])
		f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
		f.Commit(100)
		f.Finish(p, "a topic created late", 0)
	})
}

// With exactly-once delivery, a topic that stays missing stops the connector after events for other topics were
// delivered. Once the topic exists, the next run delivers the waiting events.
func TestExactlyOnceStopsIfTopicStaysMissing(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).ExactlyOnce()
	f.WithDeadLetter()
	f.Env["OUTBOXD_ON_REJECT"] = "stop"
	harness.CreateTopics(t, e2e.Partitions, f.Topics[1])
	f.Env["OUTBOXD_REJECT_AFTER"] = "15s"
	p := f.StartActive()
	f.CommitEvent("first", 10)
	first := f.CommittedEvents()[0]
	f.Commit(300)
	otherEvents := 0
	for _, e := range f.CommittedEvents() {
		if e.Topic == f.Topics[1] {
			otherEvents++
		}
	}
	harness.NewTailAt(t, f.Level, f.Topics[1]).WaitEvents(t, otherEvents)
	e2e.RequireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" in public.outbox`, "--create --if-not-exists --topic "+f.Topics[0], "events stay parked")
	harness.CreateTopics(t, e2e.Partitions, f.Topics[0])
	f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
	p = f.StartActive()
	f.Commit(50)
	f.Finish(p, "a topic created after a stop", 0)
}

// A topic that stays missing is a rejection. The connector either exits and prints the command that creates the topic,
// or parks the events until they are released.
func TestMissingTopicIsRejectedAfterTimeout(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
			if exactlyOnce {
				f.ExactlyOnce()
			}
			f.WithDeadLetter()
			f.Env["OUTBOXD_ON_REJECT"] = "stop"
			harness.CreateTopics(t, e2e.Partitions, f.Topics[1])
			f.Env["OUTBOXD_REJECT_AFTER"] = "1s"
			p := f.StartActive()
			f.CommitEvent("first", 10)
			first := f.CommittedEvents()[0]
			f.Commit(200)
			create := "kafka-topics.sh --bootstrap-server " + f.Env["OUTBOXD_KAFKA_BROKERS"] + " --create --if-not-exists --topic " + f.Topics[0]
			e2e.RequireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" in public.outbox`, f.Topics[0], create)
			f.Env["OUTBOXD_ON_REJECT"] = "dead-letter"
			p = f.StartActive()
			otherEvents := 0
			for _, e := range f.CommittedEvents() {
				if e.Topic == f.Topics[1] {
					otherEvents++
				}
			}
			harness.NewTailAt(t, f.Level, f.Topics[1]).WaitEvents(t, otherEvents)
			rest := len(f.CommittedEvents()) - otherEvents
			harness.Eventually(t, "the topic is parked as one entry", func() bool {
				list := f.ParkedList()
				return len(list) == 1 && list[f.Topics[0]] >= rest
			})
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="unknown_topic"`); n != 1 && !exactlyOnce { // with exactly-once delivery, the previous run parked it
				t.Errorf("%v events rejected, want only the first", n)
			}
			harness.CreateTopics(t, e2e.Partitions, f.Topics[0])
			f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
			f.Run(0, "parked", "release", f.Topics[0], "--yes")
			f.Commit(50)
			// Events that were delivered after the rejected one are duplicated.
			f.Finish(p, "a missing topic parked and released", 2*200+e2e.MaxDuplicates)
		})
	}
}

// A missing topic is named in the log and the status, and delivery continues once it is created.
func TestMissingTopicIsReported(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InFile, Shape: harness.Debezium})
	f.EnableCommands()
	p := f.StartActive()
	f.Commit(20)
	// The first batch may contain events for only one of the topics.
	if line, _ := p.WaitLog(t, "topic does not exist", 0); !strings.Contains(line.Text, f.Topics[0]) && !strings.Contains(line.Text, f.Topics[1]) {
		t.Errorf("logged: %s", line.Text)
	}
	harness.Eventually(t, "/status names the topic and the fix, and /readyz names the topic", func() bool {
		summary, _ := p.Status()["sentence"].(string)
		_, ready := p.Get("/readyz")
		named := func(text string) bool {
			return strings.Contains(text, f.Topics[0]) || strings.Contains(text, f.Topics[1])
		}
		return named(summary) && strings.Contains(summary, "outboxd setup --topics") && strings.Contains(summary, "To do:") && named(ready)
	})
	if !p.Running() {
		t.Fatal("the connector exited")
	}
	lags := func() bool { lag, _ := p.Metric("outboxd_lag_seconds"); return lag > 0 }
	expect.Equal(t, "it lags without the topics", lags(), true)
	harness.DeleteTopicsLater(t, f.Topics...)
	harness.Eventually(t, "the printed commands end the lag", func() bool {
		if fix := f.StatusCommands(); len(fix) > 0 { // it names one topic at a time
			f.Paste(fix...)
		}
		return !lags()
	})
	f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
	f.WaitDelivered()
	p.Stop(t)
	checker.Require(t, f.Report("topic created late"), 40)
}

// With OUTBOXD_KAFKA_CREATE_TOPICS, the connector creates topics with the configured number of partitions.
func TestCreatesMissingTopics(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Debezium})
	p := f.StartActive("OUTBOXD_KAFKA_CREATE_TOPICS=true", "OUTBOXD_KAFKA_TOPIC_PARTITIONS=5") // the broker's default is 6
	f.Commit(200)
	harness.DeleteTopicsLater(t, f.Topics...)
	harness.Eventually(t, "200 events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n >= 200
	})
	p.Stop(t)
	checker.Require(t, f.Report("topics created by the connector"), 0)
	for _, r := range harness.Records(t, f.Topics...) {
		if r.Partitions != 5 {
			t.Fatalf("topic %s has %d partitions", r.Topic, r.Partitions)
		}
	}
}

func TestCheckFailsIfTheStartWillStopAtAMissingTopic(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	harness.DeleteTopicsLater(t, f.Topics...)
	f.CommitEvent("existing", 1)
	f.Env["OUTBOXD_START"] = harness.DatedNow
	f.Run(0, "check")

	f.Env["OUTBOXD_START"] = "snapshot"
	f.Run(2, "check")
	e2e.RequireExit(t, f.Start("OUTBOXD_REJECT_AFTER=1s"), 4, "event_refused")
	f.Env["OUTBOXD_START"] = "resume"
	fix := regexp.MustCompile(`(?m)^ +outboxd (setup .*)$`).FindStringSubmatch(f.Run(2, "check"))
	if fix == nil {
		t.Fatal("check prints no command that creates the topic")
	}
	f.RunInShell(fix[1])
	f.Run(0, "check")
	f.StartActive()
	f.WaitKey("existing")
}
