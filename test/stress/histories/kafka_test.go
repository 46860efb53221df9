package histories

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

const topicPrefix = "outbox.event."

// observer reads a history's topics as they are written, and so remembers records that retention later deletes.
//
// It resolves Kafka transactions itself. A read_committed consumer would not see one connector's records while a
// transaction of the other, killed one is open.
type observer struct {
	history     *history
	topics      []string // for events; each has one partition
	deadLetters string
	checkpoints string
	extraTopics []string // further checkpoint topics
	client      *kgo.Client
	ids         map[string]bool // of the committed events

	mu      sync.Mutex
	fetched []*kgo.Record // not yet applied to the model

	next     map[string]int64
	open     map[producer][]*kgo.Record
	retained map[string][]record // in offset order
	replayed []*event
}

type producer struct {
	topic string
	id    int64
}

type record struct {
	offset int64
	event  *event
	replay bool
}

func newObserver(h *history) *observer {
	o := &observer{
		history: h, deadLetters: h.name + ".dead-letter", checkpoints: h.name + ".checkpoints", ids: make(map[string]bool),
		next: make(map[string]int64), open: make(map[producer][]*kgo.Record), retained: make(map[string][]record),
	}
	for i := range h.world.topics {
		o.topics = append(o.topics, fmt.Sprint(topicPrefix, h.name, "-", i))
	}
	return o
}

func (o *observer) watched() []string {
	if o.history.world.onReject != "dead-letter" {
		return o.topics
	}
	return append(slices.Clone(o.topics), o.deadLetters)
}

func (o *observer) connect() {
	h := o.history
	created, err := h.server.admin.CreateTopics(h.t.Context(), 1, 1, nil, o.topics...)
	h.must(err)
	h.must(created.Error())
	if slices.Contains(o.watched(), o.deadLetters) {
		_, err = h.server.admin.CreateTopic(h.t.Context(), 1, 1, map[string]*string{"retention.ms": new("-1")}, o.deadLetters)
		h.must(err)
	}
	o.endOffsets()
	partitions := make(map[string]map[int32]kgo.Offset)
	for _, topic := range o.watched() {
		partitions[topic] = map[int32]kgo.Offset{0: kgo.NewOffset().At(0)}
	}
	o.client, err = kgo.NewClient(kgo.SeedBrokers(harness.Brokers(h.t)...), kgo.ConsumePartitions(partitions), kgo.KeepControlRecords(),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.DisableClientMetrics())
	h.must(err)
	go func() {
		for {
			fetches := o.client.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			o.mu.Lock()
			o.fetched = append(o.fetched, fetches.Records()...)
			o.mu.Unlock()
		}
	}()
}

func (o *observer) close() {
	if o.client != nil {
		o.client.Close()
	}
	topics := slices.Concat(o.topics, o.extraTopics, []string{o.deadLetters, o.checkpoints})
	_, _ = o.history.server.admin.DeleteTopics(o.history.t.Context(), topics...) // some may never have been created
}

func (o *observer) endOffsets() (ends kadm.ListedOffsets) {
	var err error
	poll(patience, func() bool { // a new topic is not ready at once
		ends, err = o.history.server.admin.ListEndOffsets(o.history.t.Context(), o.watched()...)
		if err == nil {
			err = ends.Error()
		}
		return err == nil
	})
	o.history.must(err)
	return ends
}

// sync brings the model up to date with everything that Kafka has acknowledged.
func (o *observer) sync() {
	ends := o.endOffsets()
	reached := poll(patience, func() bool {
		o.apply()
		return !slices.ContainsFunc(o.watched(), func(topic string) bool { return o.next[topic] < ends[topic][0].Offset })
	})
	if !reached {
		o.history.giveUp(testError, "the topics cannot be read to their end")
	}
	// The brokers write a transaction's markers after they have acknowledged its commit.
	poll(time.Second, func() bool {
		o.apply()
		return len(o.open) == 0
	})
}

// apply adds the records that have been fetched to the model.
func (o *observer) apply() {
	o.mu.Lock()
	fetched := o.fetched
	o.fetched = nil
	o.mu.Unlock()
	for _, r := range fetched {
		o.next[r.Topic] = r.Offset + 1
		p := producer{r.Topic, r.ProducerID}
		switch {
		case r.Attrs.IsControl():
			if commit := r.Key[3] == 1; commit {
				for _, committed := range o.open[p] {
					o.receive(committed)
				}
			}
			delete(o.open, p)
		case r.Attrs.IsTransactional():
			o.open[p] = append(o.open[p], r)
		default:
			o.receive(r)
		}
	}
}

var eventNumber = regexp.MustCompile(`"n": ?(-?\d+)`)

func (o *observer) receive(r *kgo.Record) {
	h := o.history
	match := eventNumber.FindSubmatch(r.Value)
	if match == nil && r.Topic == o.deadLetters {
		return // a later part of a split letter
	}
	n := -1
	if match != nil {
		n, _ = strconv.Atoi(string(match[1]))
	}
	if n < 0 || n >= len(h.events) || !h.events[n].committed {
		h.violate(phantomRecord, "offset %d of %s is no committed event: %.80s", r.Offset, r.Topic, r.Value)
		return
	}
	e := h.events[n]
	if r.Topic == o.deadLetters {
		e.parked = !e.delivered() && e.excluded == ""
		return
	}
	e.receiveVersion(r.Value)
	replay := slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "outboxd-replay" })
	o.retained[r.Topic] = append(o.retained[r.Topic], record{r.Offset, e, replay})
	if replay {
		o.replayed = append(o.replayed, e)
		return
	}
	switch {
	case !e.delivered():
		e.firstOffset = r.Offset
	case !e.owner.exactlyOnce():
	case e.mayRepeat:
		h.excuse(repeatAllowed, e)
	default:
		h.violate(duplicated, "%s was published twice with exactly-once delivery", e)
	}
	e.copies++
	e.retained++
	e.parked = false
}

// deleteOldest deletes each topic's oldest records for as long as they are expired, and returns their number.
func (o *observer) deleteOldest(expired func(record) bool) (deleted int) {
	o.sync()
	offsets := make(kadm.Offsets)
	for _, topic := range o.topics {
		records := o.retained[topic]
		slices.SortFunc(records, func(a, b record) int { return int(a.offset - b.offset) })
		n := 0
		for ; n < len(records) && expired(records[n]); n++ {
			if !records[n].replay {
				records[n].event.retained--
			}
		}
		if n == 0 {
			continue
		}
		start := records[n-1].offset + 1
		if n == len(records) && len(o.open) == 0 {
			start = o.next[topic] // includes the last transaction's marker
		}
		offsets.AddOffset(topic, 0, start, -1)
		o.retained[topic] = records[n:]
		deleted += n
	}
	if deleted > 0 {
		responses, err := o.history.server.admin.DeleteRecords(o.history.t.Context(), offsets)
		o.history.must(err)
		o.history.must(responses.Error())
	}
	return deleted
}
