package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// CreateTopic creates an event topic with the given configs, and deletes it at the end of the test. Otherwise the first
// start of every later test would sample it, because it has the default prefix.
func (f *Fixture) CreateTopic(topic string, partitions int32, settings map[string]string) {
	f.T.Helper()
	harness.DeleteTopicsLater(f.T, topic)
	harness.CreateTopic(f.T, topic, partitions, settings)
}

// WithLimitedTopics is like WithTopics, with a record size limit of 20000 bytes and no compression.
func (f *Fixture) WithLimitedTopics() *Fixture {
	for _, topic := range f.Topics {
		f.CreateTopic(topic, Partitions, map[string]string{"max.message.bytes": "20000"})
	}
	f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	f.Tail = harness.NewTailAt(f.T, f.Level, f.Topics...)
	return f
}

// IgnoreOtherTestsCodecs is for a test that expects no warning. Other tests' topics have the same prefix, so outboxd
// would compare its codec with theirs.
func (f *Fixture) IgnoreOtherTestsCodecs() { f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none" }

// MaxCopies returns the largest number of records that any one event has.
func (f *Fixture) MaxCopies() int {
	copies, peak := map[string]int{}, 0
	for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics...) {
		for _, h := range r.Headers {
			if h.Name == "id" {
				copies[r.Topic+string(h.Value)]++
				peak = max(peak, copies[r.Topic+string(h.Value)])
			}
		}
	}
	return peak
}

// WithDeadLetter makes the connector park rejected events in a new dead-letter topic, and returns the topic's name.
func (f *Fixture) WithDeadLetter() string {
	f.T.Helper()
	topic := harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(f.T, topic)
	f.EnableCommands()
	f.Env["OUTBOXD_ON_REJECT"], f.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", topic
	return topic
}

// ParkedList returns the number of parked events for each entry that the running instance lists.
func (f *Fixture) ParkedList() map[string]int {
	f.T.Helper()
	var list []struct {
		ID     string `json:"id"`
		Events int    `json:"events"`
	}
	if err := json.Unmarshal([]byte(f.Run(0, "parked", "list", "--json")), &list); err != nil {
		f.T.Fatal(err)
	}
	parked := map[string]int{}
	for _, e := range list {
		parked[e.ID] = e.Events
	}
	return parked
}

// SetSizeLimit sets max.message.bytes on the event topics.
func (f *Fixture) SetSizeLimit(bytes string) {
	f.T.Helper()
	for _, topic := range f.Topics {
		harness.SetTopicConfig(f.T, topic, "max.message.bytes", bytes)
	}
}

// EventID returns the record's id header.
func EventID(r checker.Record) string {
	for _, h := range r.Headers {
		if h.Name == "id" {
			return string(h.Value)
		}
	}
	return ""
}

func (f *Fixture) RequireRecords(n int) {
	f.T.Helper()
	if got := len(harness.Records(f.T, f.Topics...)); got != n {
		f.T.Errorf("the topics have %d records, want %d", got, n)
	}
}

// WithName gives the connector a unique name, which RecordKey needs.
func (f *Fixture) WithName() *Fixture {
	f.Env["OUTBOXD_NAME"] = harness.Unique("shop-")
	return f
}

// RecordKey returns the key of one of the connector's records in the checkpoint topic.
func (f *Fixture) RecordKey(kind string) string { return f.Env["OUTBOXD_NAME"] + "/" + kind }

func (f *Fixture) DeleteCheckpoint() {
	f.T.Helper()
	if f.Store == InTopic {
		harness.DeleteTopic(f.T, f.CheckpointTopic())
		return
	}
	if err := os.Remove(filepath.Join(f.Dir, CheckpointFile)); err != nil {
		f.T.Fatal(err)
	}
}

// PublishedKeys returns the keys in the first topic, sorted and with any repetitions.
func (f *Fixture) PublishedKeys() (keys []string) {
	f.T.Helper()
	if !harness.TopicExists(f.T, f.Topics[0]) {
		return nil
	}
	for _, r := range harness.Records(f.T, f.Topics[0]) {
		keys = append(keys, string(r.Key))
	}
	slices.Sort(keys)
	return keys
}

func (f *Fixture) WaitKey(key string) {
	f.T.Helper()
	harness.Eventually(f.T, key+" is published", func() bool { return slices.Contains(f.PublishedKeys(), key) })
}
