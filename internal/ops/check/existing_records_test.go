package check

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

func configWith(t *testing.T, settings string) *config.Config {
	t.Helper()
	env := []string{"OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1/app", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1"}
	for setting := range strings.FieldsSeq(settings) {
		env = append(env, "OUTBOXD_"+setting)
	}
	c, _, err := config.Load(env)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestOnlyTopicsThatFitTheSettingsAreSampled(t *testing.T) {
	t.Parallel()
	counts := map[string]int{"outbox.event.order": 3, "outbox.event.single": 1, "orders": 3, "orders.v1": 3, "__consumer_offsets": 50}
	for settings, want := range map[string]string{
		"":                               "outbox.event.order",
		"TOPIC=orders":                   "orders",
		"TOPIC={aggregate_type}.v1":      "orders.v1",
		"TOPIC={column:payload:$.topic}": "",
		"TOPIC={schema}.{table}":         "",
		"TOPIC_ROUTE_BY=kind":            "outbox.event.order",
		"TOPIC_ROUTE_REPLACEMENT=$1":     "",
		"TOPIC_ROUTE_REPLACEMENT=${routedByValue}.v1": "orders.v1",
		"TABLES=a=one TABLE_A_TOPIC=orders":           "orders",
		"TABLES=a=one,two TABLE_A_TOPIC=orders":       "orders outbox.event.order",
	} {
		topics := configuredTopics(configWith(t, settings))
		partitioned, _ := topics.existing(counts)
		expect.Equal(t, settings+": sampled topics", strings.Join(partitioned, " "), want)
		expect.Equal(t, settings+": unnamed", topics.namedByRows, want == "")
	}
}

func TestUnexplainedKeysAreAWarningOnlyIfOutboxdMovesThem(t *testing.T) {
	t.Parallel()
	roundRobin := kafkaconn.KeySample{Topic: "orders", Sample: partitioner.NewSample(6)}
	for i := range int32(60) {
		roundRobin.Add(partitioner.Producer{}, fmt.Append(nil, i), i%6)
	}
	for settings, want := range map[string]preflight.Status{
		"TOPIC=orders":            preflight.StatusWarn,
		"TOPIC=order{event_type}": preflight.StatusOK,
		"TOPIC=orders COLUMN_PLACEMENT=shard:partition": preflight.StatusOK,
	} {
		c := configWith(t, settings)
		results := sampleResults(c, configuredTopics(c), []kafkaconn.KeySample{roundRobin}, 1)
		if len(results) != 1 {
			t.Errorf("%s: results = %+v, want one", settings, results)
			continue
		}
		expect.Equal(t, settings+": status", results[0].Status, want)
		expect.Contains(t, settings+": finding", results[0].Found, "no known partitioner")
	}
}

func TestPartitionerIsNotAdvisedIfItMovesTheKeysOfAnOwnTopic(t *testing.T) {
	t.Parallel()
	sample := func(topic string, p partitioner.Partitioner) kafkaconn.KeySample {
		s := kafkaconn.KeySample{Topic: topic, Sample: partitioner.NewSample(6)}
		for i := range 60 {
			s.Add(partitioner.Producer{}, fmt.Append(nil, i), p.Partition(fmt.Append(nil, i), 6))
		}
		return s
	}
	c := configWith(t, "")
	samples := []kafkaconn.KeySample{sample("orders", partitioner.CRC32), sample("invoices", partitioner.Named(c.Kafka.Partitioner))}
	for own, want := range map[string]string{"orders": "[OUTBOXD_KAFKA_PARTITIONER=crc32]", "orders invoices": "[]", "invoices": "[]"} {
		r := sampleResults(c, eventTopics{own: strings.Fields(own)}, samples, 2)[0]
		expect.Equal(t, own+": status", r.Status, preflight.StatusWarn)
		expect.Equal(t, own+": settings", fmt.Sprint(configtest.Pasted(t, r.Fix.String())), want)
	}
}

func TestCodecIsFlaggedIfItIsNewToTheTopic(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, ours, existing, advised string }{
		{"uncompressed", "lz4", "none", "none"},
		{"gzip", "lz4", "gzip", "gzip"},
		{"snappy", "lz4", "snappy", "snappy"},
		{"zstd", "lz4", "zstd", "zstd"},
		{"lz4", "zstd", "lz4", "lz4"},
		{"an empty topic", "lz4", "", ""},
		{"the same codec", "lz4", "lz4", ""},
		{"outboxd's records from before a change of codec", "snappy", "lz4 snappy", ""},
		{"consumers may be stuck at outboxd's first record", "lz4", "none lz4", "none"},
		{"every client reads outboxd's codec", "gzip", "snappy", ""},
	} {
		samples := []kafkaconn.KeySample{{Topic: "orders", Codecs: map[string]bool{}}}
		for codec := range strings.FieldsSeq(c.existing) {
			samples[0].Codecs[codec] = true
		}
		results := compareCodecs(wiring.New(configWith(t, "KAFKA_COMPRESSION="+c.ours)), samples)
		if c.advised == "" {
			expect.Equal(t, c.name+": warnings", len(results), 0)
			continue
		}
		if len(results) != 1 || results[0].Status != preflight.StatusWarn {
			t.Errorf("%s: got %v, want one warning", c.name, results)
			continue
		}
		expect.Equal(t, c.name+": fix", results[0].FixLines()[0], "Set OUTBOXD_KAFKA_COMPRESSION="+c.advised+".")
		fixed := configtest.Load(t, configtest.Pasted(t, results[0].FixLines()[0])...)
		expect.Equal(t, c.name+": warnings after the fix", len(compareCodecs(wiring.New(fixed), samples)), 0)
	}
}

func TestPartitionerHasACaveatIfSomeKeysWereNotCompared(t *testing.T) {
	t.Parallel()
	c := configWith(t, "TOPIC=orders")
	empty := kafkaconn.KeySample{Topic: "orders", Sample: partitioner.NewSample(6)}
	few := kafkaconn.KeySample{Topic: "orders", Sample: partitioner.NewSample(6)}
	few.Add(partitioner.Producer{}, []byte("1"), 0)
	unreadable := empty
	unreadable.Err = errors.New("no leader")
	for name, test := range map[string]struct {
		sample kafkaconn.KeySample
		plain  bool
	}{"empty": {empty, true}, "few keys": {few, false}, "unreadable": {unreadable, false}} {
		results := comparePartitioner(t.Context(), c, configuredTopics(c), []string{"orders"}, []kafkaconn.KeySample{test.sample}, nil)
		expect.Equal(t, name+": status", results[0].Status, preflight.StatusOK)
		expect.Equal(t, name+": only named", results[0].IsPlainPass(), test.plain)
	}
}

func TestStateTopicsAreNotSampled(t *testing.T) {
	t.Parallel()
	counts := map[string]int{
		"shop.orders": 1, "shop.checkpoints": 1, "shop.dead-letters": 1,
		"outbox.dead-letter": 1, "outboxd.checkpoints": 1, "outboxd.checkpoints.others": 1, "__consumer_offsets": 50,
	}
	for topic, want := range map[string]string{
		"shop.{aggregate_type}":  "shop.orders",
		"outbox{aggregate_type}": "",
		"{aggregate_type}s":      "shop.orders",
	} {
		topics := configuredTopics(configWith(t, "CHECKPOINT=kafka:shop.checkpoints DEAD_LETTER_TOPIC=shop.dead-letters TOPIC="+topic))
		partitioned, single := topics.existing(counts)
		expect.Equal(t, topic+": sampled topics", strings.Join(append(partitioned, single...), " "), want)
	}
}
