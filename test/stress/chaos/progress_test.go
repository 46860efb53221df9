package chaos

import (
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// The lease proves only that its holder reaches the database. These faults keep a holder from Kafka. They run at the
// start of a round, when no connector is paused, held or recovering, and no other fault can hinder the standby.

const (
	givingWayMessage = "giving up the lease: this instance cannot reach Kafka"
	// longOutage exceeds the time in which an instance notices an outage, plus the 30 s after which it may give way.
	longOutage = 45 * time.Second
)

// requireProgress checks the progress property: while one host reaches both servers, it publishes the new events of
// every connector, whatever ails the other. Nothing is repaired meanwhile, and the ailing instances must keep running.
func (r *run) requireProgress(healthy *host) {
	start := time.Now()
	for _, in := range r.instancesOn(healthy) {
		c := in.connector
		event := c.events(r.commitRow(c.tables[0]))[0]
		r.await(in.name+", which reaches both servers, publishes a new event", func() bool { r.observe(); return c.tail.Has(event) })
	}
	r.detail("the %s host publishes after %v", healthy.name, time.Since(start).Round(time.Second))
	for _, in := range r.instancesOn(r.otherHost(healthy)) {
		if !in.process.Running() {
			r.fail("%s has exited instead of giving way", in.name)
		}
	}
	r.observe()
	if r.totals.handovers == 0 { // countHandover would check nothing
		r.fail("no instance has logged %q", givingWayMessage)
	}
}

// handover is an instance's giving up the lease because it cannot reach Kafka.
type handover struct {
	who       string
	justified bool // its host alone was cut off, or it had published nothing that a successor would repeat
}

func (r *run) countHandover(h handover) {
	r.history.printf("%s gave way", h.who)
	r.totals.handovers++
	if !h.justified {
		r.fail("%s has been active and gave way, although no fault cut off its host alone", h.who)
	}
}

// pickOutage chooses a fault that lets nothing through a link.
func pickOutage(random *rand.Rand) (string, func(*faultproxy.Proxy)) {
	if random.IntN(2) == 0 {
		return "reset and refuse", disconnect
	}
	return "stall in both directions", func(p *faultproxy.Proxy) { p.Stall(faultproxy.Both) }
}

// cutOffActiveHost takes Kafka from the active host until the other one publishes.
func (r *run) cutOffActiveHost(random *rand.Rand) {
	active := pick(random, r.hosts()...)
	r.favor(active)
	r.awaitNewRow()
	detail, apply := pickOutage(random)
	r.detail("%s host: %s", active.name, detail)
	active.cutOff.Store(true)
	apply(active.kafka)
	r.requireProgress(r.otherHost(active))
	r.dropOvertakenRequests()
	active.kafka.Heal()
	r.awaitNewRow()
	active.cutOff.Store(false)
}

// cutOffBothHosts is a general outage, which ends a little sooner for a standby. No instance may give way.
func (r *run) cutOffBothHosts(random *rand.Rand) {
	active := r.permanent[0].activeHost()
	standby := r.otherHost(active)
	detail, apply := pickOutage(random)
	r.detail("both hosts: %s", detail)
	apply(active.kafka)
	apply(standby.kafka)
	time.Sleep(longOutage)
	r.detail("reconnect the %s host, and then the %s one", standby.name, active.name)
	standby.kafka.Heal()
	time.Sleep(between(random, 5*time.Second, 10*time.Second))
	active.kafka.Heal()
	r.awaitNewRow()
}

// stallUpgrade restarts the transient host with a closed broker port, and lets it get the lease. The upgrade is rolled
// back only when the resident host publishes again.
func (r *run) stallUpgrade(*rand.Rand) {
	r.favor(r.resident)
	r.awaitNewRow()
	r.restartTransient("OUTBOXD_KAFKA_BROKERS=127.0.0.1:1")
	broken := r.instancesOn(r.transient)
	for _, in := range broken {
		r.await(in.name+" is a standby", func() bool { r.observe(); return in.status().State == "standby" })
	}
	r.detail("disconnect the resident host until the transient one has the lease")
	r.resident.eachLink(disconnect)
	for _, in := range broken {
		r.await(in.name+" has the lease", func() bool {
			r.observe()
			state := in.status().State
			return state == "starting" || state == "waiting"
		})
	}
	r.resident.eachLink((*faultproxy.Proxy).Heal)
	r.requireProgress(r.resident)
	r.restartTransient()
	r.awaitNewRow()
}
