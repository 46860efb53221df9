package main

import "testing"

// BenchmarkPartitions publishes the Postgres backlog to 6 and to 1,000 partitions.
//
// Each side keeps its topic for all rounds and starts with a discarded run. The broker's first write to a partition,
// which creates and syncs files, is thus outside the measurement, as it is for a topic in use.
func BenchmarkPartitions(b *testing.B) {
	db := newPostgres(b)
	relay := newContender(b, db, byOutboxd, outboxd{})
	fill(b, db, backlogShape{n: *events, perTx: 10})
	few := newBacklog(b, "partitions", db)
	many := *few
	many.partitions = 1000
	sides := []struct {
		*backlog
		label string
	}{{few, byFewPartitions}, {&many, byManyPartitions}}
	for _, side := range sides {
		side.prefix = side.createTopics(b)
		side.warmUp(b, relay)
	}
	for round := range *rounds {
		for _, side := range sides {
			s := side.drain(b, relay)
			s.Program = side.label
			record(b, round, s)
		}
	}
}
