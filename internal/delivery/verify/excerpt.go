package verify

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

// leadingRecords is how many of a partition's first records a comparison needs, to see how far back retention reaches.
const leadingRecords = 100

// cluster can be embedded, which collect.Topics cannot, because it has a method of that name.
type cluster = collect.Topics

// excerpt is a collect.Topics that yields only the records that can matter to some events, so that a search of large
// topics does not fill the temporary files.
type excerpt struct {
	cluster
	cleanups   map[string]compare.Cleanup // a cache, by topic
	parse      func(*kafkaconn.Record) *compare.Record
	unfiltered bool

	// These describe the events. One without a creation time counts as created now.
	seed           maphash.Seed
	created        map[uint64]time.Time // by the hash of the id
	keys           map[uint64]bool      // by hash
	hasRow         map[int]bool
	oldest, newest time.Time

	anySeen bool          // a record had the id of an event
	delay   time.Duration // from that event's creation to the record's timestamp
}

func newExcerpt(topics collect.Topics, cleanups map[string]compare.Cleanup) *excerpt {
	return &excerpt{
		cluster:  topics,
		cleanups: cleanups,
		seed:     maphash.MakeSeed(),
		created:  map[uint64]time.Time{},
		keys:     map[uint64]bool{},
		hasRow:   map[int]bool{},
	}
}

// want adds the event of the row with the given index.
func (x *excerpt) want(row int, event *compare.Event) {
	created := cmp.Or(event.Origin.Created, time.Now())
	if len(x.hasRow) == 0 || created.Before(x.oldest) {
		x.oldest = created
	}
	if created.After(x.newest) {
		x.newest = created
	}
	x.hasRow[row] = true
	x.created[maphash.Bytes(x.seed, event.ID)] = created
	x.keys[maphash.Bytes(x.seed, event.Key)] = true
}

// ReadRetained implements collect.Topics.
func (x *excerpt) ReadRetained(
	ctx context.Context,
	extents []kafkaconn.Extent,
	visit func(*kafkaconn.Record) error,
	expired func(kafkaconn.Extent),
) error {
	var topic string
	var partition int32
	read := 0 // of that partition
	filter := func(r *kafkaconn.Record) error {
		if r.Topic != topic || r.Partition != partition {
			topic, partition, read = r.Topic, r.Partition, 0
		}
		read++
		record := x.parse(r)
		created, hasID := x.created[maphash.Bytes(x.seed, record.ID)]
		if hasID && !record.Replay {
			x.anySeen = true
			x.delay = r.Timestamp.Sub(created)
		}
		mayReplace := x.cleanups[topic] != compare.NotCompacting && x.keys[maphash.Bytes(x.seed, r.Key)]
		if x.unfiltered || hasID || mayReplace || read <= leadingRecords {
			return visit(r)
		}
		return nil
	}
	return x.cluster.ReadRetained(ctx, extents, filter, func(e kafkaconn.Extent) {
		read = 0
		expired(e)
	})
}

// Cleanup implements collect.Topics.
func (x *excerpt) Cleanup(ctx context.Context, topic string) compare.Cleanup {
	if _, known := x.cleanups[topic]; !known {
		x.cleanups[topic] = x.cluster.Cleanup(ctx, topic)
	}
	return x.cleanups[topic]
}

func (x *excerpt) allCompacted(topics []string) bool {
	return !slices.ContainsFunc(topics, func(topic string) bool { return x.cleanups[topic] != compare.Compacting })
}

// extentsBetween returns the part of each partition from its first record at since to its first one at until.
func extentsBetween(ctx context.Context, kafka collect.Topics, topics []string, since, until time.Time) ([]kafkaconn.Extent, error) {
	epoch := time.UnixMilli(1) // Kafka gives negative timestamps other meanings
	notBeforeEpoch := func(t time.Time) time.Time { return slices.MaxFunc([]time.Time{t, epoch}, time.Time.Compare) }
	extents, _, err := kafka.Extents(ctx, topics, notBeforeEpoch(since))
	if err != nil {
		return nil, err
	}
	later, _, err := kafka.Extents(ctx, topics, notBeforeEpoch(until))
	if err != nil {
		return nil, err
	}
	for i := range min(len(extents), len(later)) {
		if e := &extents[i]; e.Topic == later[i].Topic && e.Partition == later[i].Partition {
			e.Stable = min(e.Stable, later[i].Stable-later[i].Records())
		}
	}
	return extents, nil
}
