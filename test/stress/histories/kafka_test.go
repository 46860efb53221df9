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
)

// The beginnings of the names of event topics, by default, after a change and by mistake.
const topicPrefix, otherPrefix, wrongPrefix = "outbox.event.", "renamed.", "wrong."

// destination is where a connector publishes.
type destination struct {
	cluster *cluster
	prefix  string
}

// observer reads a history's topics as they are written, and so remembers records that retention later deletes.
//
// It resolves Kafka transactions itself. A read_committed consumer would not see one connector's records while a
// transaction of the other, killed one is open.
type observer struct {
	history     *history
	types       []string // the aggregate types; each has a topic in every destination
	deadLetters string
	checkpoints string
	extraTopics []string        // further checkpoint topics
	ids         map[string]bool // of the committed events
	readers     map[*cluster]*kgo.Client
	topics      []*topic
	deletions   map[string]int // how often the topics of each name were deleted

	mu      sync.Mutex
	fetched []fetchedRecord // not yet applied to the model

	open     map[producer][]*kgo.Record
	arrivals int
	newest   map[string]*event // of each key, among the delivered events
	replayed []*event
}

// topic is a topic for events or dead letters. It has one partition.
type topic struct {
	destination
	name     string
	next     int64    // the offset after the records that the model has
	retained []record // of events, by offset
	copied   int64    // so many of its first records came from another topic
}

type fetchedRecord struct {
	*kgo.Record
	cluster *cluster
}

type producer struct {
	topic *topic
	id    int64
}

type record struct {
	*kgo.Record
	event  *event
	replay bool
}

func newObserver(h *history) *observer {
	o := &observer{
		history: h, deadLetters: h.name + ".dead-letter", checkpoints: h.name + ".checkpoints", ids: make(map[string]bool),
		readers: make(map[*cluster]*kgo.Client), open: make(map[producer][]*kgo.Record), newest: make(map[string]*event),
		deletions: make(map[string]int),
	}
	for i := range h.world.topics {
		o.types = append(o.types, fmt.Sprint(h.name, "-", i))
	}
	return o
}

func (o *observer) topicNames(d destination) (names []string) {
	for _, aggregateType := range o.types {
		names = append(names, d.prefix+aggregateType)
	}
	return names
}

// watch creates the topics that a connector needs in a destination, unless they exist, and begins to read them.
func (o *observer) watch(d destination) {
	forever := map[string]*string{"retention.ms": new("-1")}
	var settings map[string]*string
	if o.history.world.timestamps { // a recovery would refuse the old rows; the history deletes records itself
		settings = forever
	}
	for _, name := range o.topicNames(d) {
		o.create(d, name, settings)
	}
	if o.history.world.onReject == "dead-letter" {
		o.create(d, o.deadLetters, forever)
	}
}

func (o *observer) create(d destination, name string, settings map[string]*string) {
	if o.find(d.cluster, name) != nil {
		return
	}
	h, t := o.history, &topic{destination: d, name: name}
	_, err := d.cluster.admin.CreateTopic(h.t.Context(), 1, 1, settings, name)
	h.must(err)
	o.topics = append(o.topics, t)
	o.listOffset(t, d.cluster.admin.ListEndOffsets)
	partition := map[string]map[int32]kgo.Offset{name: {0: kgo.NewOffset().At(0)}}
	if reader := o.readers[d.cluster]; reader != nil {
		reader.AddConsumePartitions(partition)
		return
	}
	reader, err := kgo.NewClient(kgo.SeedBrokers(d.cluster.broker), kgo.ConsumePartitions(partition), kgo.KeepControlRecords(),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond), kgo.DisableClientMetrics())
	h.must(err)
	o.readers[d.cluster] = reader
	go o.read(reader, d.cluster)
}

func (o *observer) find(in *cluster, name string) *topic {
	for _, t := range o.topics {
		if t.cluster == in && t.name == name {
			return t
		}
	}
	return nil
}

func (o *observer) read(reader *kgo.Client, from *cluster) {
	for {
		fetches := reader.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		o.mu.Lock()
		fetches.EachRecord(func(r *kgo.Record) { o.fetched = append(o.fetched, fetchedRecord{r, from}) })
		o.mu.Unlock()
	}
}

func (o *observer) close() {
	for cluster, reader := range o.readers {
		reader.Close()
		names := slices.Concat(o.extraTopics, []string{o.checkpoints})
		for _, t := range o.topics {
			if t.cluster == cluster {
				names = append(names, t.name)
			}
		}
		_, _ = cluster.admin.DeleteTopics(o.history.t.Context(), names...) // some may never have been created
	}
}

func (o *observer) listOffset(t *topic, list func(context.Context, ...string) (kadm.ListedOffsets, error)) int64 {
	var offsets kadm.ListedOffsets
	var err error
	poll(patience, func() bool { // a new topic is not ready at once
		offsets, err = list(o.history.t.Context(), t.name)
		if err == nil {
			err = offsets.Error()
		}
		return err == nil
	})
	o.history.must(err)
	return offsets[t.name][0].Offset
}

// sync brings the model up to date with everything that Kafka has acknowledged.
func (o *observer) sync() {
	for _, t := range o.topics {
		end := o.listOffset(t, t.cluster.admin.ListEndOffsets)
		reached := poll(patience, func() bool {
			o.apply()
			return t.next >= end
		})
		if !reached {
			o.history.giveUp(testError, "%s cannot be read to its end", t.name)
		}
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
		t := o.find(r.cluster, r.Topic)
		t.next = r.Offset + 1
		p := producer{t, r.ProducerID}
		switch {
		case r.Attrs.IsControl():
			if commit := r.Key[3] == 1; commit {
				for _, committed := range o.open[p] {
					o.receive(t, committed)
				}
			}
			delete(o.open, p)
		case r.Attrs.IsTransactional():
			o.open[p] = append(o.open[p], r.Record)
		default:
			o.receive(t, r.Record)
		}
	}
}

// eventNumber also matches in a payload that a format has turned into a JSON string.
var eventNumber = regexp.MustCompile(`"n\\?": ?(-?\d+)`)

func (o *observer) receive(t *topic, r *kgo.Record) {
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
	t.retained = append(t.retained, record{r, e, replay})
	slices.SortFunc(t.retained, func(a, b record) int { return int(a.Offset - b.Offset) }) // transactions may overlap
	switch {
	case r.Offset < t.copied:
	case e.stranded() && t.destination == e.owner.subscribed:
		o.arrive(e)
		e.rescued, e.rescuedByReplay, e.writtenOff = true, replay, nil
	case replay:
	case !e.delivered():
		o.arrive(e)
		e.firstCopy = e.arrival
	default:
		o.judgeRepeat(e)
	}

	if !slices.Contains(e.places, t.destination) {
		e.places = append(e.places, t.destination)
	}
	if replay {
		e.replays = append(e.replays, t.destination)
		o.replayed = append(o.replayed, e)
		return
	}
	if newest := o.newest[e.key]; newest == nil || newest.n < e.n {
		o.newest[e.key] = e
	}
	if r.Offset >= t.copied && !e.owner.relaying {
		e.owner.acknowledged(t, r.Offset)
	}
	e.copies++
	e.retained = append(e.retained, t.destination)
	e.erasedFrom = slices.DeleteFunc(e.erasedFrom, func(d destination) bool { return d == t.destination })
	e.parked, e.lossShown = false, false
}

func (o *observer) arrive(e *event) {
	o.arrivals++
	e.arrival = o.arrivals
}

// judgeRepeat judges another copy of an event that the consumer does not need.
func (o *observer) judgeRepeat(e *event) {
	h, newest := o.history, o.newest[e.key]
	overtaken := newest != e && e.settled
	switch {
	case !overtaken && !e.owner.exactlyOnce():
		return
	case len(e.erasedFrom) > 0: // purging remembers that after a move too
		h.excuse(topicRefilled, e)
		return
	case e.requested:
		h.excuse(cameBack, e)
		return
	case overtaken:
		e.owner.judgeResent(e, newest)
	}
	switch {
	case !e.owner.exactlyOnce():
	case e.mayRepeat:
		h.excuse(repeatAllowed, e)
	default:
		h.violate(duplicated, "%s was published twice with exactly-once delivery", e)
	}
}
