package chaos

import (
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// faults returns the kinds of faults that apply to all connectors.
func faults() []fault {
	const servers, hosts = primaryServer | standbyServer, residentHost | transientHost
	const links, binlogs = databaseLinks | kafkaLinks, "mysql mariadb"
	return []fault{
		{name: "kill-outboxd", needs: transientHost, disables: transientHost, begin: (*run).killOutboxd},
		{name: "crash-outboxd", needs: transientHost, disables: transientHost, begin: (*run).crashOutboxd},
		{name: "kill-database", needs: primaryServer, disables: primaryServer, begin: (*run).killDatabase},
		{name: "kill-broker", needs: brokerServer, disables: brokerServer, begin: (*run).killBroker},
		{name: "kill-sessions", needs: primaryServer, begin: (*run).killSessions},
		{name: "freeze-resident", needs: residentHost, disables: residentHost, begin: func(r *run, _ *rand.Rand) func() { return r.freezeHost(r.resident) }},
		{name: "freeze-transient", needs: transientHost, disables: transientHost, begin: func(r *run, _ *rand.Rand) func() { return r.freezeHost(r.transient) }},
		{name: "freeze-database", needs: primaryServer, disables: primaryServer, begin: func(r *run, _ *rand.Rand) func() { return r.freeze(r.primary.Service()) }},
		{name: "freeze-broker", needs: brokerServer, disables: brokerServer, begin: func(r *run, _ *rand.Rand) func() { return r.freeze(broker) }},

		{name: "cut-database", needs: databaseLinks, disables: databaseLinks, begin: onDatabaseLinks(cut)},
		{name: "stall-database", needs: databaseLinks, disables: databaseLinks, begin: onDatabaseLinks(stall)},
		{name: "blackhole-database", needs: databaseLinks, disables: databaseLinks, begin: onDatabaseLinks(blackhole)},
		{name: "cut-kafka", needs: kafkaLinks, disables: kafkaLinks, begin: onKafkaLinks(cut)},
		{name: "stall-kafka", needs: kafkaLinks, disables: kafkaLinks, begin: (*run).stallKafka},
		{name: "blackhole-kafka", needs: kafkaLinks, disables: kafkaLinks, begin: onKafkaLinks(blackhole)},
		{name: "outage-active", prepare: (*run).cutOffActiveHost},
		{name: "outage-both", prepare: (*run).cutOffBothHosts},
		{name: "stalled-upgrade", prepare: (*run).stallUpgrade},
		{name: "late-save", needs: transientHost | brokerServer, begin: (*run).delaySaves},
		{name: "late-save-after-stop", prepare: (*run).delaySavesPastSuccessor},
		{name: "quota", needs: brokerServer | primaryServer, begin: (*run).throttleProducers},
		{name: "old-backlog", needs: primaryServer | brokerServer | databaseLinks, disables: databaseLinks, begin: (*run).outlastRetention},

		{name: "failover", needs: servers | databaseLinks, disables: standbyServer, begin: (*run).failOver},
		{name: "failover-planned", needs: servers, disables: standbyServer, begin: (*run).switchOver},
		{name: "failover-lossy", stops: true, needs: servers, disables: standbyServer, begin: (*run).failOverToLaggingStandby},

		{name: "lose-slot", losesLog: true, only: "postgres", needs: primaryServer | databaseLinks, begin: (*run).loseLog},
		{name: "lose-publication", stops: true, only: "postgres", needs: primaryServer, begin: (*run).losePublication},
		{name: "lose-binlog", losesLog: true, only: binlogs, needs: servers | databaseLinks, begin: (*run).loseLog},

		{name: "rotate-binlog", only: binlogs, prepare: (*run).rotateBinlog},
		{name: "rotate-password", stops: true, needs: servers, disables: standbyServer, begin: (*run).rotatePassword},
		{name: "rotate-user", stops: true, needs: servers, disables: standbyServer, begin: (*run).rotateUser},

		{name: "ddl-outbox", needs: primaryServer, begin: (*run).alterOutbox},
		{name: "ddl-default-metadata", only: binlogs, needs: primaryServer | databaseLinks, begin: (*run).migrateWithoutColumnNames},
		{name: "ddl-other", needs: primaryServer, begin: (*run).alterOtherTable},
		{name: "large-transaction", needs: primaryServer, begin: (*run).commitLargeTransaction},

		{name: "setting-database", needs: primaryServer, begin: (*run).tuneDatabase},
		{name: "setting-account", stops: true, needs: servers, disables: standbyServer, begin: (*run).lockAccount},
		{name: "setting-row-metadata", only: binlogs, needs: servers, disables: standbyServer, begin: (*run).omitColumnNames},
		{name: "setting-binlog-format", stops: true, only: binlogs, needs: primaryServer, begin: (*run).logStatement},
		{name: "setting-topic", needs: brokerServer, begin: (*run).tuneTopics},
		{name: "setting-topic-limit", stops: true, needs: brokerServer | primaryServer, begin: (*run).exceedTopicLimit},
		{name: "setting-outboxd", needs: transientHost, begin: (*run).tuneOutboxd},
		{name: "setting-outboxd-wrong", stops: true, needs: transientHost | primaryServer, disables: transientHost, begin: (*run).misconfigureOutboxd},
		{name: "setting-checkpoint", stops: true, prepare: (*run).moveCheckpointByAccident},
		{name: "verify", begin: (*run).verifyDuringFaults},
		{name: "pause", needs: hosts | primaryServer | brokerServer | links | publishing, disables: publishing, begin: (*run).pause},
	}
}

func (r *run) killOutboxd(*rand.Rand) func() {
	for _, in := range r.instancesOn(r.transient) {
		in.kill()
	}
	return func() { r.startExited(r.instancesOn(r.transient)...) }
}

// crashOutboxd requires that a crash does not end with an exit code that stands for a deliberate stop.
func (r *run) crashOutboxd(*rand.Rand) func() {
	for _, in := range r.instancesOn(r.transient) {
		if in.status().State == "" { // it has exited, or has not reached main yet
			continue
		}
		in.crashing.Store(true)
		in.connector.allowDuplicates()
		in.process.Signal(syscall.SIGSEGV)
		code := in.process.Wait(r.t)
		crashed := slices.ContainsFunc(in.process.Lines(), func(l harness.Line) bool { return strings.HasPrefix(l.Text, "SIGSEGV") })
		if crashed && slices.Contains([]int{0, 2, 3, 4}, code) {
			r.fail("%s crashed with exit code %d, which does not look like a crash", in.name, code)
		}
	}
	return func() { r.startExited(r.instancesOn(r.transient)...) }
}

// killSessions terminates outboxd's sessions, and again while it reconnects.
func (r *run) killSessions(random *rand.Rand) func() {
	for range 1 + random.IntN(4) {
		r.terminateSessions()
		time.Sleep(between(random, 0, time.Second))
	}
	return nil
}

func (r *run) killDatabase(random *rand.Rand) func() {
	r.round.crashed = true
	return r.kill(random, r.primary.Service())
}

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

func (r *run) freezeHost(h *host) func() {
	instances := r.instancesOn(h)
	signal(syscall.SIGSTOP, instances)
	return func() { signal(syscall.SIGCONT, instances) }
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
		hosts := r.pickHosts(random)
		if len(hosts) == 1 {
			hosts[0].cutOff.Store(true) // until the end of the round, because a silent connection outlasts the fault
		}
		for _, h := range hosts {
			r.detail("%s host: %s", h.name, detail)
			apply(h.kafka)
		}
		return func() {
			for _, h := range hosts {
				h.kafka.Heal()
			}
		}
	}
}

func (r *run) stallKafka(random *rand.Rand) func() {
	heal := onKafkaLinks(stall)(r, random)
	return func() {
		r.dropOvertakenRequests()
		heal()
	}
}

// dropOvertakenRequests resets the link of a host that is cut off if the other host publishes at least once. A stalled
// request would otherwise arrive after the successor's records. The guarantees allow that, but the check of the order
// does not.
func (r *run) dropOvertakenRequests() {
	for _, h := range r.hosts() {
		overtakes := func(c *connector) bool { return c.delivery == atLeastOnce && c.activeHost() == r.otherHost(h) }
		if h.cutOff.Load() && slices.ContainsFunc(r.connectors(), overtakes) {
			r.detail("%s host: reset", h.name)
			h.kafka.Cut()
		}
	}
}

// pickHosts returns one host or both.
func (r *run) pickHosts(random *rand.Rand) []*host {
	return pick(random, []*host{r.resident}, []*host{r.transient}, r.hosts())
}

func onDatabaseLinks(choose linkFault) func(*run, *rand.Rand) func() {
	return func(r *run, random *rand.Rand) func() {
		detail, apply := choose(random)
		for _, h := range r.pickHosts(random) {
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

// favor makes a host active by disconnecting the other one for a moment.
func (r *run) favor(h *host) {
	other := r.otherHost(h)
	r.isolate(other)
	other.eachLink((*faultproxy.Proxy).Heal)
}

// isolate leaves a host disconnected from the database, and the other one active.
func (r *run) isolate(h *host) {
	other := r.otherHost(h)
	r.history.printf("disconnect the %s host until the %s one is active", h.name, other.name)
	h.eachLink(disconnect)
	for _, in := range r.instancesOn(other) {
		r.awaitActive(in)
	}
}

func (r *run) awaitActive(in *instance) {
	r.await(in.name+" is active", func() bool { r.observe(); return in.status().State == "active" })
}

func (r *run) commitLargeTransaction(random *rand.Rand) func() {
	events := 1000 + random.IntN(3000)
	r.detail("%d events", events)
	r.startLoad(r.outbox, load.Config{Events: events, SingleTransaction: true})
	time.Sleep(between(random, 0, time.Second))
	return nil
}

// verifyDuringFaults holds the high watermarks against the ends of the permanent connectors, which do not purge. The
// other faults may make the command fail, but must not make it report a break.
func (r *run) verifyDuringFaults(random *rand.Rand) func() {
	return r.inBackground(pick(random, pick(random, r.permanent...).instances()...), "verify", "--allow-repeats")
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
