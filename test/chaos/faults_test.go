package chaos

import (
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

func faults() []fault {
	const servers, hosts = primaryServer | standbyServer, residentHost | transientHost
	return []fault{
		{"kill-outboxd", "", transientHost, transientHost, (*run).killOutboxd},
		{"kill-database", "", primaryServer, primaryServer, (*run).killDatabase},
		{"kill-broker", "", brokerServer, brokerServer, (*run).killBroker},
		{"freeze-resident", "", residentHost, residentHost, func(r *run, _ *rand.Rand) func() { return r.resident.freeze() }},
		{"freeze-transient", "", transientHost, transientHost, func(r *run, _ *rand.Rand) func() { return r.transient.freeze() }},
		{"freeze-database", "", primaryServer, primaryServer, func(r *run, _ *rand.Rand) func() { return r.freeze(r.primary.Service()) }},
		{"freeze-broker", "", brokerServer, brokerServer, func(r *run, _ *rand.Rand) func() { return r.freeze(broker) }},

		{"cut-database", "", databaseLinks, databaseLinks, onDatabaseLinks(cut)},
		{"stall-database", "", databaseLinks, databaseLinks, onDatabaseLinks(stall)},
		{"blackhole-database", "", databaseLinks, databaseLinks, onDatabaseLinks(blackhole)},
		{"cut-kafka", "", kafkaLinks, kafkaLinks, onKafkaLinks(cut)},
		{"stall-kafka", "", kafkaLinks, kafkaLinks, onKafkaLinks(stall)},
		{"blackhole-kafka", "", kafkaLinks, kafkaLinks, onKafkaLinks(blackhole)},

		{"failover", "", servers | databaseLinks, standbyServer, (*run).failOver},
		{"failover-planned", "", servers, standbyServer, (*run).switchOver},
		{"failover-lossy", "", servers, standbyServer, (*run).failOverToLaggingStandby},

		{"lose-slot", "postgres", primaryServer | databaseLinks, 0, (*run).loseSlot},
		{"lose-publication", "postgres", primaryServer, 0, (*run).losePublication},
		{"lose-binlog", "mysql", servers | databaseLinks, 0, (*run).loseBinlog},

		{"ddl-outbox", "", primaryServer, 0, (*run).alterOutbox},
		{"ddl-other", "", primaryServer, 0, (*run).alterOtherTable},
		{"large-transaction", "", primaryServer, 0, (*run).commitLargeTransaction},

		{"setting-database", "", primaryServer, 0, (*run).tuneDatabase},
		{"setting-account", "", primaryServer | standbyServer, standbyServer, (*run).lockAccount},
		{"setting-row-metadata", "mysql", primaryServer | standbyServer, standbyServer, (*run).omitColumnNames},
		{"setting-binlog-format", "mysql", primaryServer, 0, (*run).logStatement},
		{"setting-topic", "", brokerServer, 0, (*run).tuneTopics},
		{"setting-topic-limit", "", brokerServer | primaryServer, 0, (*run).exceedTopicLimit},
		{"setting-outboxd", "", transientHost, 0, (*run).tuneOutboxd},
		{"setting-outboxd-wrong", "", transientHost | primaryServer, transientHost, (*run).misconfigureOutboxd},
		{"pause", "", hosts | primaryServer | brokerServer | databaseLinks | kafkaLinks | publishing, publishing, (*run).pause},
	}
}

func (r *run) killOutboxd(*rand.Rand) func() {
	for _, in := range r.transient.instances {
		in.process.Kill()
		in.connector.allowDuplicates()
	}
	return func() {
		for _, in := range r.transient.instances {
			r.start(in)
		}
	}
}

func (r *run) killDatabase(random *rand.Rand) func() { return r.kill(random, r.primary.Service()) }

func (r *run) killBroker(random *rand.Rand) func() { return r.kill(random, broker) }

// kill kills a server or, one time in four, stops it cleanly.
func (r *run) kill(random *rand.Rand, service string) func() {
	action := pick(random, "kill", "kill", "kill", "stop")
	r.detail("%s %s", action, service)
	harness.Ctl(r.t, action, service)
	return func() { harness.Ctl(r.t, "start", service) }
}

func (r *run) freeze(service string) func() {
	harness.Ctl(r.t, "freeze", service)
	return func() { harness.Ctl(r.t, "thaw", service) }
}

func (h *host) freeze() func() {
	h.signal(syscall.SIGSTOP)
	return func() { h.signal(syscall.SIGCONT) }
}

func (h *host) signal(s syscall.Signal) {
	for _, in := range h.instances {
		in.process.Signal(s)
	}
}

// linkFault chooses a fault for proxies. Heal ends it.
type linkFault func(*rand.Rand) (detail string, apply func(*faultproxy.Proxy))

func cut(random *rand.Rand) (string, func(*faultproxy.Proxy)) {
	direction, way := pickDirection(random)
	bytes := 1 + random.Int64N(4000)
	switch random.IntN(3) {
	case 0:
		return "reset", (*faultproxy.Proxy).Cut
	case 1:
		return "reset and refuse", disconnect
	}
	return "reset within a message " + way, func(p *faultproxy.Proxy) { p.CutAfter(direction, bytes) }
}

func disconnect(p *faultproxy.Proxy) { p.Refuse(); p.Cut() }

func stall(random *rand.Rand) (string, func(*faultproxy.Proxy)) {
	direction, way := pickDirection(random)
	return "stall " + way, func(p *faultproxy.Proxy) { p.Stall(direction) }
}

func blackhole(*rand.Rand) (string, func(*faultproxy.Proxy)) {
	return "drop the traffic of the open connections", (*faultproxy.Proxy).Blackhole
}

func pickDirection(random *rand.Rand) (faultproxy.Direction, string) {
	d := pick(random, faultproxy.ToServer, faultproxy.ToClient, faultproxy.Both)
	return d, [...]string{"to the server", "to outboxd", "in both directions"}[d]
}

func onKafkaLinks(choose linkFault) func(*run, *rand.Rand) func() {
	return func(r *run, random *rand.Rand) func() {
		detail, apply := choose(random)
		r.detail("%s", detail)
		apply(r.kafkaProxy)
		return r.kafkaProxy.Heal
	}
}

func onDatabaseLinks(choose linkFault) func(*run, *rand.Rand) func() {
	return func(r *run, random *rand.Rand) func() {
		detail, apply := choose(random)
		for _, h := range pick(random, []*host{r.resident}, []*host{r.transient}, []*host{r.resident, r.transient}) {
			r.detail("%s host: %s", h.name, detail)
			h.eachLink(apply)
		}
		return func() { r.eachDatabaseLink((*faultproxy.Proxy).Heal) }
	}
}

func (h *host) eachLink(do func(*faultproxy.Proxy)) {
	for _, p := range h.proxies {
		do(p)
	}
}

func (r *run) eachDatabaseLink(do func(*faultproxy.Proxy)) {
	r.resident.eachLink(do)
	r.transient.eachLink(do)
}

// favorTransient makes the transient host active by disconnecting the resident one. The transient host is restarted
// often, so it would otherwise be the standby for most faults.
func (r *run) favorTransient() {
	r.history.printf("disconnect the resident host until the transient one is active")
	r.resident.eachLink(disconnect)
	for _, in := range r.transient.instances {
		r.await(in.name+" is active", func() bool { r.observe(); return in.status().State == "active" })
	}
	r.resident.eachLink((*faultproxy.Proxy).Heal)
}

func (r *run) commitLargeTransaction(random *rand.Rand) func() {
	events := 1000 + random.IntN(3000)
	r.detail("%d events", events)
	r.startLoad(load.Config{Events: events, SingleTransaction: true})
	time.Sleep(between(random, 0, time.Second))
	return nil
}

// pause pauses the connectors that have an active instance. If other faults prevent the resume, the operator repeats it.
func (r *run) pause(*rand.Rand) func() {
	send := func(state string, args ...string) {
		for _, in := range r.instances() {
			if in.status().State == state {
				r.command(in, args...)
			}
		}
	}
	send("active", "pause", "--yes", "--reason", "chaos")
	return func() { send("paused", "resume", "--yes") }
}
