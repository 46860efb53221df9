package chaos

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// checkpointTopic returns the default for the connector's delivery mode.
func (c *connector) checkpointTopic() string {
	if c.delivery == exactlyOnce {
		return "outboxd.checkpoints." + c.name
	}
	return "outboxd.checkpoints"
}

// holdSave keeps back the connector's next checkpoint save.
func (r *run) holdSave(c *connector) *faultproxy.Held {
	marker := c.name + "/place"
	if c.delivery == exactlyOnce { // the sink may compress the key, but the connector has a topic of its own
		marker = c.checkpointTopic()
	}
	return r.kafkaProxy.Hold(func(request []byte) bool {
		produce := len(request) > 6 && request[4] == 0 && request[5] == 0 // the API key follows the length
		return produce && bytes.Contains(request, []byte(marker))
	})
}

// deliver lets a held save arrive. A restart of the broker may have ended its connection.
func (r *run) deliver(held *faultproxy.Held) {
	if err := held.Deliver(); err != nil {
		r.detail("no late save: %v", err)
		return
	}
	r.detail("a late save has arrived")
	r.totals.lateSaves++
}

// delaySaves holds a save of each connector until the fault ends, and restarts the transient host, which may have sent it.
func (r *run) delaySaves(*rand.Rand) func() {
	var holds []*faultproxy.Held
	for _, c := range r.connectors() {
		holds = append(holds, r.holdSave(c))
	}
	for _, held := range holds {
		waitUpTo(2*time.Second, held.Caught)
	}
	r.killOutboxd(nil)()
	return func() {
		for _, held := range holds {
			r.deliver(held)
		}
		r.killOutboxd(nil)()
	}
}

// delaySavesPastSuccessor lets a killed instance's save arrive after its successor has saved and stopped. No instance
// is active then, so nothing can hide its effect.
func (r *run) delaySavesPastSuccessor(*rand.Rand) {
	r.isolate(r.resident)
	for _, c := range r.connectors() {
		in, held := c.transient, r.holdSave(c)
		r.await(in.name+" saves", func() bool { r.observe(); return held.Caught() })
		in.kill()
		r.start(in)
		r.awaitActive(in)
		saved := in.status().Positions.Saved
		r.await("the successor saves", func() bool { r.observe(); return in.status().Positions.Saved != saved })
		r.terminate(in)

		before := r.mustSucceed(in, "checkpoint", "show", "--json")
		r.deliver(held)
		if after := r.mustSucceed(in, "checkpoint", "show", "--json"); after != before {
			r.fail("a late save changed the checkpoint of %s from\n%s\nto\n%s", c.name, before, after)
		}
		r.start(in)
	}
	r.resident.eachLink((*faultproxy.Proxy).Heal)
	r.awaitNewRow()
}

// moveCheckpointByAccident restarts the only connected instance with a setting that changes where it looks for its
// checkpoint, and with a start mode that would omit the rows committed meanwhile. It must stop and say how to keep it.
func (r *run) moveCheckpointByAccident(random *rand.Rand) {
	r.isolate(r.resident)
	for _, c := range r.permanent {
		otherDelivery := map[string]string{atLeastOnce: exactlyOnce, exactlyOnce: atLeastOnce}[c.delivery]
		change := pick(random,
			[2]string{"OUTBOXD_DELIVERY=" + otherDelivery, "checkpoint copy"},
			[2]string{"OUTBOXD_CHECKPOINT=kafka:elsewhere", "checkpoint copy"},
			[2]string{"OUTBOXD_NAME=renamed", "OUTBOXD_NAME=" + c.name},
		)
		setting, advice := change[0], change[1]
		in := c.transient
		r.detail("%s: %s", in.name, setting)
		r.terminate(in)
		r.insert(0)
		r.justifyFor(c, "start_choice_needed")
		r.start(in, setting, "OUTBOXD_START=now", "OUTBOXD_ON_STOP=exit")
		r.await(in.name+" stops", func() bool {
			if in.status().CaughtUp {
				r.fail("%s has made a first start with %s", in.name, setting)
			}
			return !in.process.Running()
		})
		if s := r.lastWords(in.name, in.process); !strings.Contains(s.Fix, advice) {
			r.fail("%s does not say how to keep its checkpoint: %s", in.name, s.Fix)
		}
		r.observe()
		delete(r.round.justified, justification{"start_choice_needed", c})
		r.start(in)
	}
	r.resident.eachLink((*faultproxy.Proxy).Heal)
	r.awaitNewRow()
}
