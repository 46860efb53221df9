package e2e

import (
	"encoding/json"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// createTopic creates an event topic with the given configs, and deletes it at the end of the test. Otherwise the first
// start of every later test would sample it, because it has the default prefix.
func (f *fixture) createTopic(topic string, partitions int32, settings map[string]string) {
	f.t.Helper()
	harness.DeleteTopicsLater(f.t, topic)
	harness.CreateTopic(f.t, topic, partitions, settings)
}

// withLimitedTopics is like withTopics, with a record size limit of 20000 bytes and no compression.
func (f *fixture) withLimitedTopics() *fixture {
	for _, topic := range f.topics {
		f.createTopic(topic, partitions, map[string]string{"max.message.bytes": "20000"})
	}
	f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	f.tail = harness.NewTailAt(f.t, f.level, f.topics...)
	return f
}

// ignoreOtherTestsCodecs is for a test that expects no warning. Other tests' topics have the same prefix, so outboxd
// would compare its codec with theirs.
func (f *fixture) ignoreOtherTestsCodecs() { f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none" }

// maxCopies returns the largest number of records that any one event has.
func (f *fixture) maxCopies() int {
	copies, peak := map[string]int{}, 0
	for _, r := range harness.RecordsAt(f.t, f.level, f.topics...) {
		for _, h := range r.Headers {
			if h.Name == "id" {
				copies[r.Topic+string(h.Value)]++
				peak = max(peak, copies[r.Topic+string(h.Value)])
			}
		}
	}
	return peak
}

// withDeadLetter makes the connector park rejected events in a new dead-letter topic, and returns the topic's name.
func (f *fixture) withDeadLetter() string {
	f.t.Helper()
	topic := harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(f.t, topic)
	f.enableCommands()
	f.env["OUTBOXD_ON_REJECT"], f.env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", topic
	return topic
}

// parkedList returns the number of parked events for each entry that the running instance lists.
func (f *fixture) parkedList() map[string]int {
	f.t.Helper()
	var list []struct {
		ID     string `json:"id"`
		Events int    `json:"events"`
	}
	if err := json.Unmarshal([]byte(f.run(0, "parked", "list", "--json")), &list); err != nil {
		f.t.Fatal(err)
	}
	parked := map[string]int{}
	for _, e := range list {
		parked[e.ID] = e.Events
	}
	return parked
}

// setSizeLimit sets max.message.bytes on the event topics.
func (f *fixture) setSizeLimit(bytes string) {
	f.t.Helper()
	for _, topic := range f.topics {
		harness.SetTopicConfig(f.t, topic, "max.message.bytes", bytes)
	}
}

// eventID returns the record's id header.
func eventID(r checker.Record) string {
	for _, h := range r.Headers {
		if h.Name == "id" {
			return string(h.Value)
		}
	}
	return ""
}
