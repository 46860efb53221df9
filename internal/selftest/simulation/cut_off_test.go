package simulation

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
)

// host is a machine. Each replica has its own, and the operator's commands run on another.
type host int

const (
	operatorHost host = 0
	everyHost    host = -1
)

func hostOf(replica int) host { return host(replica + 1) }

func (h host) String() string {
	if h == everyHost {
		return "every host"
	}
	return "host-" + strconv.Itoa(int(h))
}

// maxOutage is the length of the longest outage that ends by itself. It leaves time for a takeover.
const maxOutage = 70 * time.Second

// outage is a period in which one host, or every host, cannot reach Kafka.
type outage struct {
	host        host
	from, until time.Time
	withStore   bool // the checkpoint is in a topic
}

// The methods of world below need the lock.

// beginOutage cuts a host off from Kafka. A lasting outage goes on after the faults have ended, so only the other
// instance can catch up.
func (w *world) beginOutage(h host, d *dice) {
	o := outage{host: h, from: time.Now(), withStore: h != everyHost && (w.ExactlyOnce || d.chance(0.7))}
	o.until = o.from.Add(d.between(time.Second, pick(d, 25*time.Second, maxOutage)))
	otherIsLasting := slices.ContainsFunc(w.outages, func(o outage) bool { return time.Until(o.until) > maxOutage })
	if h != everyHost && w.Instances > 1 && !otherIsLasting && d.chance(0.6) {
		o.until = o.from.Add(2 * patience)
	}
	w.note(h.String(), "cannot reach Kafka until %.6f", o.until.Sub(w.start).Seconds())
	w.outages = append(w.outages, o)
}

// outageLeft returns for how much longer an outage keeps a host from a server at some time, or 0 if none does.
func (w *world) outageLeft(h host, from server, at time.Time) (left time.Duration) {
	for _, o := range w.outages {
		hitsServer := from == kafkaServer || from == storeServer && o.withStore
		if hitsServer && (o.host == h || o.host == everyHost) && !at.Before(o.from) {
			left = max(left, o.until.Sub(at))
		}
	}
	return left
}

// noteWhoCouldPublish is called every second after the faults have ended. An instance that is paused or held does not
// give way, so the operator then repairs the hosts.
func (w *world) noteWhoCouldPublish(instances []*instance, waitsForOperator bool) {
	c, now := w.store.current, time.Now()
	at, err := w.db.validate(c.Position)
	started := w.store.exists && !c.Intent()
	if waitsForOperator || c.Paused != nil || c.Refused != nil || started && err != nil {
		for i, o := range w.outages {
			if o.host != everyHost && now.Before(o.until) {
				w.outages[i].until = now
			}
		}
		return
	}
	if started && at.snapshot == nil && at.lsn >= w.db.lastRowLSN {
		return
	}
	for _, in := range instances {
		if !in.dead && !in.frozen() && !slices.ContainsFunc(servers, in.cannotReach) {
			w.record(history.Event{Kind: history.CouldPublish, Process: in.name})
		}
	}
}

// watchProgress calls noteWhoCouldPublish. It does not need the lock.
func (w *world) watchProgress() {
	var instances []*instance
	w.locked(func() {
		instances = slices.DeleteFunc(slices.Clone(w.instances), func(in *instance) bool { return in == nil })
	})
	waitsForOperator := slices.ContainsFunc(instances, func(in *instance) bool {
		state := in.engine.Status().State
		return state == pipeline.Held || in.pausePending.Load()
	})
	w.locked(func() { w.noteWhoCouldPublish(instances, waitsForOperator) })
}

// noteGaveWay needs the lock. Only an outage of its own host may cost the lease to an instance that has published.
func (p *process) noteGaveWay() {
	hadOwnOutage := slices.ContainsFunc(p.w.outages, func(o outage) bool { return o.host == p.host })
	if p.hasPublished && !hadOwnOutage {
		p.w.record(history.Event{Kind: history.Unexpected, Process: p.name, Detail: "it gave way in a general outage"})
	}
	if p.hasPublished {
		p.interrupt(gaveWay)
	} else {
		p.w.count(p.name, gaveWayAtOnce)
	}
	p.hasPublished = false
}

// sinkOutage corresponds to control.BrokerWatch, which notices the beginning and the end of an outage seconds late.
func (p *process) sinkOutage(lag time.Duration) (err error) {
	p.w.locked(func() {
		if p.w.outageLeft(p.host, kafkaServer, time.Now().Add(-lag)) > 0 {
			err = errUnreachable
		}
	})
	return err
}

// keepWarm corresponds to kafkaconn.Cluster.KeepWarm.
func (p *process) keepWarm(ctx context.Context, report func(error)) {
	for p.stagger(ctx, opFetch); ctx.Err() == nil; sleep(ctx, 4*time.Second) {
		report(p.sinkOutage(0))
	}
}

// checkStandby corresponds to check.Standby.
func (p *process) checkStandby(ctx context.Context) error {
	if _, err := newModelStore(p).Load(ctx); err != nil {
		return err
	}
	return p.sinkOutage(0)
}
