package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/client/partitioner"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
)

const partitionerCheckID = "kafka.partitioner"

// comparePartitioner reports whether the configured partitioner explains the samples, or why that is unknown.
// names are the topics with several partitions, and err is the error of listing or sampling them.
func comparePartitioner(ctx context.Context, c *config.Config, topics eventTopics, names []string, samples []kafkaconn.KeySample, err error) []preflight.Result {
	if results := judgeSamples(c, topics.own, samples, len(names)); len(results) > 0 {
		return results
	}
	var reason string
	switch {
	case ctx.Err() != nil:
		reason = "the brokers did not respond in time"
	case err != nil:
		reason = err.Error()
	case len(names) == 0 && topics.unnamed && len(topics.own) == 0:
		reason = "the topic names come from the rows, and no row was read"
	case len(names) == 0:
		reason = "no event topic with several partitions was found"
	default:
		reason = cmp.Or(unreadTopic(samples), fmt.Sprintf("no sample has the %d distinct keys that a conclusion needs", partitioner.MinKeys))
	}
	return []preflight.Result{{Status: preflight.OK, ID: partitionerCheckID, Found: "not compared with existing records: " + reason}}
}

// unreadTopic describes the first sample that is too small because of an error, or returns "".
func unreadTopic(samples []kafkaconn.KeySample) string {
	for _, s := range samples {
		switch {
		case s.Err == nil, s.Keys() >= partitioner.MinKeys:
		case kafkaconn.Denied(s.Err):
			return fmt.Sprintf("sampling topic %q needs the Read ACL", s.Topic)
		default:
			return fmt.Sprintf("cannot sample topic %q: %v", s.Topic, s.Err)
		}
	}
	return ""
}

// judgeSamples returns a result for each topic whose keys would move, and one for all whose keys stay.
// existing is the number of topics that could have been sampled.
func judgeSamples(c *config.Config, own []string, samples []kafkaconn.KeySample, existing int) (results []preflight.Result) {
	configured := partitioner.Named(c.Kafka.Partitioner)
	var explained []string
	for _, s := range samples {
		isOwn := slices.Contains(own, s.Topic)
		switch actual, found := s.Identify(configured); {
		case s.Keys() < partitioner.MinKeys:
		case !found:
			results = append(results, unknownPartitioner(s, configured, isOwn && !placesPartition(c)))
		case actual != configured:
			results = append(results, otherPartitioner(s, configured, actual, isOwn))
		default:
			explained = append(explained, s.Topic)
		}
	}
	if len(explained) == 0 {
		return results
	}
	found := fmt.Sprintf("%s explains the sampled keys of %s", configured, strings.Join(explained, ", "))
	if rest := existing - len(explained) - len(results); rest > 0 {
		found += fmt.Sprintf("; topics not compared: %d", rest)
	}
	if unread := unreadTopic(samples); unread != "" {
		found += "; " + unread
	}
	return append(results, preflight.Result{Status: preflight.OK, ID: partitionerCheckID, Found: found})
}

func otherPartitioner(s kafkaconn.KeySample, configured, actual partitioner.Partitioner, isOwn bool) preflight.Result {
	r := preflight.Result{
		Status: preflight.Warn, ID: partitionerCheckID,
		Found: fmt.Sprintf("topic %q has records that were partitioned with %s: %s", s.Topic, actual, movedKeys(s, configured)),
		Fix: []string{
			fmt.Sprintf("Set OUTBOXD_KAFKA_PARTITIONER=%s to keep those keys on their partitions.", actual),
			"If outboxd has already published, stop it and let the consumers catch up first.",
		},
	}
	if !isOwn {
		r.Fix = append(r.Fix, "Change nothing if this connector does not publish to that topic.")
	}
	return r
}

// unknownPartitioner warns only if the connector is known to partition the topic by key.
func unknownPartitioner(s kafkaconn.KeySample, configured partitioner.Partitioner, warn bool) preflight.Result {
	r := preflight.Result{Status: preflight.OK, ID: partitionerCheckID, Found: fmt.Sprintf("no known partitioner explains the records of topic %q", s.Topic)}
	if warn {
		r.Status = preflight.Warn
		r.Found += ": " + movedKeys(s, configured)
		r.Fix = []string{"Partitions were added, or the producer has its own rule. Let the consumers catch up before outboxd replaces that producer."}
	}
	return r
}

func movedKeys(s kafkaconn.KeySample, p partitioner.Partitioner) string {
	return fmt.Sprintf("%s moves %d of %d sampled keys to another partition, where new events can overtake unconsumed ones", p, s.Keys()-s.Matches(p), s.Keys())
}

// placesPartition reports whether the rows of any table name their partition.
func placesPartition(c *config.Config) bool {
	return slices.ContainsFunc(components.EventSettings(c), func(e config.Event) bool {
		return slices.ContainsFunc(e.Placement, func(p config.Placement) bool { return p.Place == "partition" })
	})
}
