package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

const (
	sampleCheckTimeout = 10 * time.Second
	maxExaminedTopics  = 50 // including those that turn out to be empty
)

// compareExistingRecords samples the topics, and compares their records with the configured partitioner and codec.
// It also examines the topics' replication. An error is not even a warning, because publishing needs no Read ACL, and
// other checks report unreachable brokers.
func compareExistingRecords(ctx context.Context, p *wiring.Parts, topics eventTopics) []preflight.Result {
	ctx, cancel := context.WithTimeout(ctx, sampleCheckTimeout)
	defer cancel()
	conn := p.Cluster()
	// After an error, counts has no topics and nothing is sampled. comparePartitioner gives err as the reason.
	counts, err := conn.PartitionCounts(ctx)
	partitioned, single := topics.existing(counts)
	names := slices.Concat(partitioned, single)
	var samples []kafkaconn.KeySample
	if len(names) > 0 {
		samples, err = conn.SampleKeys(ctx, names[:min(len(names), maxExaminedTopics)])
	}

	// The partitioner matters only with several partitions. Those topics come first, in names and so in samples.
	ofPartitioned := samples[:min(len(samples), len(partitioned))]
	results := comparePartitioner(ctx, p.Config, topics, partitioned, ofPartitioned, err)
	results = append(results, compareCodecs(p, samples)...)
	return append(results, weakReplication(ctx, conn, names)...)
}

const (
	partitionerCheckID = "kafka.partitioner"
	notCompared        = "not compared with existing records: "
)

var errTooFewKeys = fmt.Errorf("no sample has the %d distinct keys that a conclusion needs", partitioner.MinKeys)

// comparePartitioner reports whether the configured partitioner explains the samples, or why that is unknown. If
// outboxd replaces a producer that partitioned keys differently, a key's new events go to another partition and can
// overtake its old ones.
//
// names are the topics with several partitions, and err is the error of listing or sampling them.
func comparePartitioner(
	ctx context.Context,
	c *config.Config,
	topics eventTopics,
	names []string,
	samples []kafkaconn.KeySample,
	err error,
) []preflight.Result {
	if results := sampleResults(c, topics, samples, len(names)); len(results) > 0 {
		return results
	}

	// Nothing could be compared, so say why.
	switch {
	case ctx.Err() != nil:
		err = errors.New("the brokers did not respond in time")
	case err != nil: // it is the reason
	case len(names) == 0 && topics.namedByRows && len(topics.own) == 0:
		err = errors.New("the topic names come from the rows, and no row was read")
	case len(names) == 0:
		return []preflight.Result{preflight.OK(partitionerCheckID, notCompared+"no event topic with several partitions was found")}
	case len(samples) == len(names) && !slices.ContainsFunc(samples, mayHaveKeys):
		return []preflight.Result{preflight.OK(partitionerCheckID, notCompared+"the topics have no records with keys")}
	default:
		err = cmp.Or(samplingFailure(samples), errTooFewKeys)
	}
	r := preflight.Caveat(partitionerCheckID, notCompared+err.Error())
	r.Err = err
	return []preflight.Result{r}
}

func mayHaveKeys(s kafkaconn.KeySample) bool { return s.Err != nil || s.Keys() > 0 }

// samplingFailure describes the first sample that is too small because of an error, or returns nil.
func samplingFailure(samples []kafkaconn.KeySample) error {
	for _, s := range samples {
		if s.Err == nil || s.Keys() >= partitioner.MinKeys {
			continue
		}
		if kafkaconn.Denied(s.Err) {
			return fmt.Errorf("sampling topic %q needs the Read ACL", s.Topic)
		}
		return fmt.Errorf("cannot sample topic %q: %w", s.Topic, s.Err)
	}
	return nil
}

// sampleResults returns a result for each topic whose keys would move, and one for all whose keys stay.
// existing is the number of topics that could have been sampled.
func sampleResults(c *config.Config, topics eventTopics, samples []kafkaconn.KeySample, existing int) []preflight.Result {
	configured := partitioner.Named(c.Kafka.Partitioner)
	var results []preflight.Result
	var explained []string // the topics whose keys stay
	for _, s := range samples {
		if s.Keys() < partitioner.MinKeys {
			continue
		}
		isOwn := slices.Contains(topics.own, s.Topic)
		actual, found := s.Identify(configured)
		grown, underTraffic := s.Growth(configured)
		hasWritten := evidence.AnyEnd(topics.ends[s.Topic]) && !routing.RowsNamePartition(c)
		switch {
		case hasWritten && underTraffic:
			results = append(results, preflight.Caveat(partitionerCheckID, cmdline.GrownUnderTraffic(s.Topic)))
		case grown && !found && (hasWritten || !isOwn):
			explained = append(explained, s.Topic+" (which has got more partitions)")
		case hasWritten && !found: // it is too late to keep those keys where they are
			results = append(results, preflight.Caveat(partitionerCheckID,
				fmt.Sprintf("topic %q has records whose keys go to other partitions today, as after partitions were added several times", s.Topic)))
		case !found:
			results = append(results, unknownPartitioner(s, configured, isOwn && !routing.RowsNamePartition(c)))
		case actual != configured:
			results = append(results, otherPartitioner(s, configured, actual, isOwn, movedBy(actual, topics.own, samples)))
		default:
			explained = append(explained, s.Topic)
		}
	}
	if len(explained) == 0 {
		return results
	}

	found := fmt.Sprintf("%s explains the sampled keys of %s", configured, strings.Join(explained, ", "))
	compared := len(explained) + len(results) // so far, each result is about one topic
	if compared == existing {
		return append(results, preflight.OK(partitionerCheckID, found))
	}
	found += fmt.Sprintf("; topics not compared: %d", existing-compared)
	if failure := samplingFailure(samples); failure != nil {
		found += "; " + failure.Error()
	}
	return append(results, preflight.Caveat(partitionerCheckID, found))
}

// movedBy returns one of the connector's own topics whose records fit a known partitioner, but not p, or "".
func movedBy(p partitioner.Partitioner, own []string, samples []kafkaconn.KeySample) string {
	for _, s := range samples {
		if actual, found := s.Identify(p); found && actual != p && s.Keys() >= partitioner.MinKeys && slices.Contains(own, s.Topic) {
			return s.Topic
		}
	}
	return ""
}

// otherPartitioner warns that a topic's records were partitioned with actual instead of configured. conflict is a topic
// whose keys actual would move, or "".
func otherPartitioner(s kafkaconn.KeySample, configured, actual partitioner.Partitioner, isOwn bool, conflict string) preflight.Result {
	r := preflight.Warn(partitionerCheckID,
		fmt.Sprintf("topic %q has records that were partitioned with %s: %s", s.Topic, actual, movedKeys(s, configured)))
	r.Err = &partitionerMismatch{s.Topic, actual, conflict}
	if conflict != "" {
		r.Add(fault.Do("That partitioner would move the keys of topic %q. Let the consumers catch up before outboxd replaces the producer.", conflict))
	} else {
		r.Add(fault.Do("Set OUTBOXD_KAFKA_PARTITIONER=%s to keep those keys on their partitions.", actual),
			fault.Do("If outboxd has already published, stop it and let the consumers catch up first."))
	}
	if !isOwn {
		r.Add(fault.Do("Change nothing if this connector does not publish to that topic."))
	}
	return r
}

// partitionerMismatch is the Err of otherPartitioner's result.
type partitionerMismatch struct {
	topic    string
	actual   partitioner.Partitioner
	conflict string
}

func (m *partitionerMismatch) Error() string {
	return fmt.Sprintf("topic %q was partitioned with %s", m.topic, m.actual)
}

// unknownPartitioner reports a topic whose records fit no known partitioner. That is a warning only if the connector is
// known to partition the topic by key.
func unknownPartitioner(s kafkaconn.KeySample, configured partitioner.Partitioner, byKey bool) preflight.Result {
	found := fmt.Sprintf("no known partitioner explains the records of topic %q", s.Topic)
	if !byKey {
		return preflight.Caveat(partitionerCheckID, found)
	}
	return preflight.Warn(partitionerCheckID, found+": "+movedKeys(s, configured),
		fault.Do("Partitions were added, or the producer has its own rule. Let the consumers catch up before outboxd replaces that producer."))
}

func movedKeys(s kafkaconn.KeySample, p partitioner.Partitioner) string {
	return fmt.Sprintf("%s moves %d of %d sampled keys to another partition, where new events can overtake unconsumed ones", p, s.Keys()-s.Matches(p), s.Keys())
}

// builtInCodecs are those that every common client reads without an extra package.
var builtInCodecs = []string{"none", "gzip"}

// compareCodecs warns if a topic has records in another codec than outboxd's, which its consumers may be unable to
// decompress.
//
// Once outboxd has written there, those consumers may be stuck at its first record, so the warning stays. But it ends
// if the other codec needs an extra package too: the records may then be outboxd's own, from before
// OUTBOXD_KAFKA_COMPRESSION was changed, and the advice would be to change it back.
func compareCodecs(p *wiring.Parts, samples []kafkaconn.KeySample) (results []preflight.Result) {
	ours := p.Kafka.Compression
	if slices.Contains(builtInCodecs, ours) {
		return nil
	}
	if p.Cluster().EventHubs() { // there, the sink uses only built-in codecs
		return nil
	}

	topics := map[string][]string{} // by the codec of their records
	for _, s := range samples {
		if s.Recompressed { // if the broker recompresses, outboxd's codec does not matter
			continue
		}
		for theirs := range s.Codecs {
			if !s.Codecs[ours] || slices.Contains(builtInCodecs, theirs) {
				topics[theirs] = append(topics[theirs], s.Topic)
			}
		}
	}
	for _, theirs := range slices.Sorted(maps.Keys(topics)) {
		results = append(results, preflight.Warn("kafka.compression",
			fmt.Sprintf("recent records of %s have compression %s, but outboxd writes %s, which KafkaJS, kafka-python and aiokafka cannot read as installed",
				strings.Join(topics[theirs], ", "), theirs, ours),
			fault.Do("Set OUTBOXD_KAFKA_COMPRESSION=%s.", theirs),
			fault.Do("Change nothing if every consumer of this connector's topics reads %s.", ours)))
	}
	return results
}
