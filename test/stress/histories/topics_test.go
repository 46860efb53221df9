package histories

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// deleteOldest deletes each topic's oldest records for as long as they are expired, and returns their number.
func (o *observer) deleteOldest(expired func(record) bool) (deleted int) {
	o.sync()
	for _, t := range o.topics {
		records := t.retained
		n := 0
		for ; n < len(records) && expired(records[n]); n++ {
			e := records[n].event
			e.read = e.read || t.destination == e.owner.subscribed
			t.forget(records[n])
		}
		if n == 0 {
			continue
		}
		start := records[n-1].Offset + 1
		if n == len(records) && len(o.open) == 0 {
			start = t.next // includes the last transaction's marker
		}
		offsets := make(kadm.Offsets)
		offsets.AddOffset(t.name, 0, start, -1)
		responses, err := t.cluster.admin.DeleteRecords(o.history.t.Context(), offsets)
		o.history.must(err)
		o.history.must(responses.Error())
		t.retained = records[n:]
		deleted += n
	}
	return deleted
}

// forget tells a record's event that the topic no longer has it.
func (t *topic) forget(r record) {
	copies := &r.event.retained
	if r.replay {
		copies = &r.event.replays
	}
	i := slices.Index(*copies, t.destination)
	*copies = slices.Delete(*copies, i, i+1)
}

// trimmed reports whether a topic exists and has lost its beginning.
func (o *observer) trimmed(t *topic) bool {
	if t == nil {
		return false
	}
	return o.listOffset(t, t.cluster.admin.ListStartOffsets) > 0
}

// deleteTopic deletes a topic with the records that its consumers have yet to read.
func (o *observer) deleteTopic(t *topic) {
	h := o.history
	o.sync()
	o.readers[t.cluster].PurgeTopicsFromClient(t.name)
	_, err := t.cluster.admin.DeleteTopic(h.t.Context(), t.name)
	h.must(err)
	request := kmsg.NewPtrMetadataRequest() // the admin client would answer from its cache
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &t.name}}
	gone := poll(patience, func() bool { // the broker learns of it after the controller
		response, err := request.RequestWith(h.t.Context(), t.cluster.client)
		return err == nil && response.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code
	})
	if !gone {
		h.giveUp(testError, "%s outlasts its deletion", t.name)
	}
	t.cluster.client.PurgeTopicsFromClient(t.name)

	o.topics = slices.DeleteFunc(o.topics, func(other *topic) bool { return other == t })
	for p := range o.open {
		if p.topic == t {
			delete(o.open, p)
		}
	}
	o.deletions[t.name]++
	for _, e := range h.events {
		if t.prefix+e.aggregateType == t.name && slices.Contains(e.places, t.destination) {
			e.erase(t)
		}
	}
	for _, r := range t.retained {
		t.forget(r)
	}
}

// copyRecords copies records of one topic to its empty counterpart in a destination, as a mirror does.
func (o *observer) copyRecords(records []record, d destination) {
	if len(records) == 0 {
		return
	}
	to := o.find(d.cluster, d.prefix+records[0].event.aggregateType)
	to.copied = int64(len(records))
	var copies []*kgo.Record
	for _, r := range records {
		r.event.copiedWithRow = r.event.inTable
		copies = append(copies, &kgo.Record{Topic: to.name, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
	}
	o.history.must(d.cluster.client.ProduceSync(o.history.t.Context(), copies...).FirstErr())
	o.sync()
}

// copiedEvents returns the events whose records were copied into the topic and are still there, except for replays.
func (t *topic) copiedEvents() (events []*event) {
	for _, r := range t.retained {
		if r.Offset < t.copied && !r.replay {
			events = append(events, r.event)
		}
	}
	return events
}
