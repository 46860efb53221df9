package chaos

import (
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/test/support/load"
)

// rejectEvents makes Kafka reject events of aggregates that the writers keep using. The limit stays until the operator
// finds them parked.
func (r *run) rejectEvents(random *rand.Rand) func() {
	r.limitTopic(r.guest)
	r.guest.allowDuplicates()
	r.commit(r.guest.tables[0], load.Config{Events: 2 + random.IntN(8), Padding: oversized})
	return nil
}

// parkBacklog parks rejected events with hundreds of others behind them, and removes the cause.
func (r *run) parkBacklog(random *rand.Rand) {
	r.rejectEvents(random)
	for range 3 {
		r.commit(r.guest.tables[0], load.Config{Events: 500, Writers: 2})
	}
	r.await("events are parked", func() bool {
		r.observe()
		parked := max(r.guest.resident.status().Parked.Events, r.guest.transient.status().Parked.Events)
		r.totals.guests.parked += parked
		return parked > 0
	})
	r.raiseTopicLimit(r.guest)
}

// releaseBacklog asks both instances for a release, whatever their state, and half of the time kills them during it.
// The operator releases what is left.
func (r *run) releaseBacklog(random *rand.Rand) func() {
	var ends []func()
	for _, in := range r.guest.instances() {
		ends = append(ends, r.inBackground(in, "parked", "release", "--all", "--yes"))
	}
	if random.IntN(2) == 0 {
		time.Sleep(between(random, 100*time.Millisecond, 1500*time.Millisecond))
		r.restartGuest()
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// releaseParked is the operator's answer to parked events. If it fails, they are still parked at the next look.
func (r *run) releaseParked(in *instance, s status) {
	c := in.connector
	r.countRepair(c, s.Sentence)
	r.totals.guests.parked += s.Parked.Events
	if c.limited {
		r.raiseTopicLimit(c)
	}
	r.command(in, "parked", "release", "--all", "--yes")
}
