package chaos

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// unattended reports whether the connectors must recover from lost positions by themselves, and must never stop.
func unattended() bool { return *operatorFlag == "none" }

// outboxd recovers maxStreak times in a row, and then only after it has saved checkpoints for five minutes.
const (
	maxStreak  = 5
	streakRest = 5*time.Minute + 15*time.Second
)

// streak is an upper bound of the losses that any connector has had in a row.
type streak struct {
	losses int
	last   time.Time // the end of the last round with one
}

// writePast delivers so many rows that a recovery relies on the checkpoint for most, and reads only the ends of the topics.
func (r *run) writePast() {
	r.commit(r.outbox, load.Config{Events: 300}) // rollbacks leave holes among these ids
	r.commit(r.outbox, load.Config{Events: 22_000, SingleTransaction: true})
	r.settle()
}

// mayLosePosition reports whether a fault can make a recovery necessary.
func (r *run) mayLosePosition(f fault) bool {
	unsyncedSlot := r.service == "postgres" && strings.HasPrefix(f.name, "failover")
	tornBinlog := r.service == "mariadb" && f.name == "kill-database"
	return f.losesLog || unsyncedSlot || tornBinlog
}

// paceLosses adds a loss to a round's faults, and removes those after which outboxd would be right to stop.
func (r *run) paceLosses(dealt []*injection) []*injection {
	if time.Since(r.streak.last) > streakRest {
		r.streak.losses = 0
	}
	// The rows of an unfinished snapshot need a decision, so such a round has its loss before the snapshot begins.
	snapshot := slices.ContainsFunc(dealt, func(in *injection) bool { return strings.HasPrefix(in.name, "snapshot") })
	omit := func(in *injection) bool {
		if !r.mayLosePosition(in.fault) {
			return false
		}
		if r.streak.losses == maxStreak || (snapshot && in.begin != nil) {
			r.detail("omit %s", in.name)
			return true
		}
		r.streak.losses++
		r.round.last = append(r.round.last, func() { r.streak.last = time.Now() })
		return false
	}
	// The added loss is counted first, but prepared last, when the guest may have parked events.
	loss := r.deck.dealLoss(r.deck.random.IntN(4) == 0 || snapshot || r.totals.killedRecoveries == 0)
	added := slices.DeleteFunc([]*injection{loss}, omit)
	return append(slices.DeleteFunc(dealt, omit), added...)
}

// dealLoss returns a loss that either precedes the round's other faults or overlaps them.
func (d *deck) dealLoss(precedes bool) *injection {
	f := fault{name: "lose-log", losesLog: true, needs: primaryServer | standbyServer | databaseLinks, begin: (*run).killAndLoseLog}
	if precedes {
		f = fault{name: "kill-recovery", losesLog: true, prepare: (*run).killRecoveries}
	}
	return &injection{fault: f, random: rand.New(rand.NewPCG(d.random.Uint64(), 0))}
}

// killAndLoseLog loses the log. Half of the time it kills the transient host first, so that Kafka is ahead of its checkpoints.
func (r *run) killAndLoseLog(random *rand.Rand) func() {
	if random.IntN(2) == 0 {
		r.restore(transientHost)
		r.detail("kill the transient host")
		defer r.killOutboxd(random)()
	}
	return r.loseLog(random)
}

// killRecoveries loses the log and kills each connector's instance during its recovery. Then either its next process or
// the standby must finish.
func (r *run) killRecoveries(random *rand.Rand) {
	r.isolate(r.resident)
	r.killOutboxd(random)
	reconnect := r.leaveGap(random)
	for _, tb := range r.tables() {
		r.commit(tb, load.Config{Events: 600, Writers: 2})
	}
	r.discardLog(random)
	r.transient.eachLink((*faultproxy.Proxy).Heal)

	victims := r.instancesOn(r.transient)
	moments := map[*instance]killMoment{}
	for _, in := range victims {
		moments[in] = pick(random, killMoments...)
		r.start(in, "OUTBOXD_BUFFER_EVENTS=100", "OUTBOXD_KAFKA_LINGER=200ms", "OUTBOXD_CHECKPOINT_INTERVAL=300ms") // publishes slowly
	}
	waitUpTo(harness.Patience, func() bool {
		r.observe()
		for in, moment := range moments {
			if moment.reached(in) || in.hasLogged(recoveredMessage) {
				r.killRecovery(in, moment)
				delete(moments, in)
			}
		}
		return len(moments) == 0
	})
	for in, moment := range moments {
		r.fail("stalled: waited %v to kill %s %s", harness.Patience, in.name, moment.name)
	}

	successor := pick(random, r.resident, r.transient)
	r.detail("the %s host continues", successor.name)
	successor.eachLink((*faultproxy.Proxy).Heal)
	r.startExited(r.instancesOn(successor)...)
	for _, in := range r.instancesOn(successor) {
		r.awaitActive(in)
	}
	reconnect()
	r.startExited(victims...)
}

func (r *run) killRecovery(in *instance, moment killMoment) {
	in.kill()
	if in.hasLogged(recoveredMessage) {
		r.detail("kill %s, which has recovered already", in.name)
		return
	}
	r.detail("kill %s %s", in.name, moment.name)
	r.totals.killedRecoveries++
}

// killMoment is a point in a recovery.
type killMoment struct {
	name    string
	reached func(*instance) bool
}

var killMoments = []killMoment{
	{"while it compares", func(in *instance) bool { return in.hasLogged("looking for the missed events") }},
	{"after it has stored its intent", func(in *instance) bool { return in.hasLogged(`"action":"recover"`) }},
	{"after its first events", func(in *instance) bool { return in.recoveredEvents() > 0 }},
	{"after hundreds of events", func(in *instance) bool { return in.recoveredEvents() > 300 }},
}

const recoveredMessage = "recovered from a lost position"

func (in *instance) hasLogged(text string) bool {
	return slices.ContainsFunc(in.process.Lines(), func(l harness.Line) bool { return strings.Contains(l.Text, text) })
}

// recoveredEvents returns how many events the running recovery has published.
func (in *instance) recoveredEvents() int {
	if s := in.status(); s.State == "recovering" && strings.HasPrefix(s.Recovery.Step, "publishing") {
		return s.Recovery.Done
	}
	return 0
}

// countRecovery fails the run unless a fault explains an automatic recovery, which would otherwise hide a position that
// outboxd has lost by its own mistake.
func (r *run) countRecovery(c *connector, line harness.Line) {
	r.history.printf("%s has recovered, and published %v events: %.100s", c.name, line.Fields["published"], line.Fields["cause"])
	r.totals.recoveries++
	tornBinlog := r.round.crashed && r.service == "mariadb"
	if !unattended() || (!r.isJustified(c, "position_lost") && !tornBinlog) {
		r.fail("no fault of this round justifies the recovery of %s", c.name)
	}
}

// requireRecoveries fails a run that has not tested automatic recovery.
func (r *run) requireRecoveries() {
	if r.totals.recoveries == 0 || r.totals.killedRecoveries == 0 {
		r.fail("%d automatic recoveries finished and %d were killed; want at least one of each", r.totals.recoveries, r.totals.killedRecoveries)
	}
}
