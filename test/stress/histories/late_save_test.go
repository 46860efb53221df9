package histories

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// lateSaveStep kills the connector while one of its saves is held in the network, and lets that arrive after a successor
// has run.
func (c *connector) lateSaveStep(r *rand.Rand) {
	c.stop()
	c.delaySave(r, func(proxy *kafkaproxy.Proxy) *faultproxy.Held {
		if !c.await() {
			return nil
		}
		held := proxy.HoldProduce(c.env["OUTBOXD_NAME"] + "/place")
		c.write(r)
		return held
	})
}

// delayFirstSave is lateSaveStep for the first save of a first start.
func (c *connector) delayFirstSave(r *rand.Rand) { c.delaySave(r, nil) }

// delaySave starts the connector behind a proxy. hold chooses the save; nil means the first.
func (c *connector) delaySave(r *rand.Rand, hold func(*kafkaproxy.Proxy) *faultproxy.Held) {
	if strings.HasPrefix(c.env["OUTBOXD_CHECKPOINT"], "file:") {
		return
	}
	broker := c.env["OUTBOXD_KAFKA_BROKERS"]
	proxy, err := kafkaproxy.New(broker)
	c.must(err)
	defer proxy.Close()
	var held *faultproxy.Held
	if hold == nil {
		held = proxy.HoldProduce(c.env["OUTBOXD_NAME"] + "/place")
	}
	c.env["OUTBOXD_KAFKA_BROKERS"] = proxy.Addr()
	c.start()
	c.env["OUTBOXD_KAFKA_BROKERS"] = broker
	if hold != nil {
		held = hold(proxy)
	}
	caught := held != nil && poll(2*time.Second, held.Caught) // a paused connector saves nothing
	c.kill()
	if !caught {
		return
	}
	c.note("a save is held in the network")
	c.repair(r)
	c.write(r)
	c.await()
	c.stop()
	before := c.command("checkpoint", "show")
	c.note("the held save arrives")
	c.must(held.Deliver())
	if after := c.command("checkpoint", "show"); before.exit == 0 && after.stdout != before.stdout {
		c.violate(lateSaveApplied, "the checkpoint was\n%sand is now\n%s", before.stdout, after.stdout)
	}
}
