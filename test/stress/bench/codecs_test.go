package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// BenchmarkCodecs publishes a Postgres backlog of 100,000 orders of about 1 KiB with each compression codec.
func BenchmarkCodecs(b *testing.B) {
	db := newPostgres(b)
	relay := newContender(b, db, byOutboxd, outboxd{})
	payload := createOrders(b, db, 20_000, 1<<10) // no batch has an order twice
	fill(b, db, backlogShape{n: *events / 5, perTx: 10, payload: payload})
	l := newBacklog(b, "codecs", db)
	l.warmUp(b, relay)
	for round := range *rounds {
		for _, codec := range []string{"none", "lz4", "snappy", "zstd", "gzip"} {
			l.prefix = l.createTopics(b)
			s := l.drain(b, relay.with(codec, outboxd{"OUTBOXD_KAFKA_COMPRESSION": codec}))
			s.KafkaBytes = logBytes(b, l.prefix+backlogType)
			record(b, round, s)
		}
	}
}

// logBytes returns the size of a topic on the broker's disk.
func logBytes(b *testing.B, topic string) (size float64) {
	b.Helper()
	client := newClient(b)
	defer client.Close()
	var all kadm.TopicsSet
	for partition := range int32(partitions) {
		all.Add(topic, partition)
	}
	brokers, err := kadm.NewClient(client).DescribeAllLogDirs(b.Context(), all)
	if err != nil {
		b.Fatal(err)
	}
	for _, dirs := range brokers {
		size += float64(dirs.Size())
	}
	return size
}
