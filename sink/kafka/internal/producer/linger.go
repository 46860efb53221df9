package producer

import "time"

const (
	// busyRecords is the value of traffic.records from which traffic counts as heavy.
	busyRecords = 100

	// A request costs the broker and the consumers far more than a record. So light traffic may send
	// burstRequests without delay, but on average only one in each spacingPercent of Linger.
	// With a Linger of 5 ms, that is one every 2 ms. Sparser events never wait.
	burstRequests  = 20
	spacingPercent = 40

	// A record older than backlogAge is part of a backlog and may linger backlogFactor times as long. The delay is
	// negligible there, and the broker gets fewer, larger batches.
	backlogAge    = time.Second
	backlogFactor = 4

	// A record older than deepBacklogAge may linger another backlogFactor times as long, while more records keep
	// arriving. Such a delay would be noticeable for live events, so the age must come from a commit time. A timestamp
	// from a column may be old although the event is new.
	deepBacklogAge = 10 * time.Second

	// A batch costs a broker as much as dozens of records. So in a backlog, many partitions take turns: a
	// request serves the 1/turns of them that have waited longest, but at least minTurnPartitions, and the others
	// keep filling. For the same memory, that gives batches almost twice as large as sending all partitions at once.
	turns             = 8
	minTurnPartitions = 32
)

// traffic summarizes a sender's recent requests.
type traffic struct {
	lastRequest time.Time
	records     float64   // decaying sum over about four requests
	nextAllowed time.Time // when light traffic may send again
}

// add records a request. The spacing works like a token bucket: time in which a request was allowed but none was sent
// is credit, up to burstRequests spacings, and each request spends one spacing.
func (t *traffic) add(batches []*batch, now time.Time, linger time.Duration) {
	spacing := linger * spacingPercent / 100
	credit := min(max(0, now.Sub(t.nextAllowed)), burstRequests*spacing)
	t.nextAllowed = now.Add(spacing - credit)
	t.lastRequest = now
	t.records = t.records * 3 / 4
	for _, b := range batches {
		t.records += float64(len(b.records))
	}
}

// readerProgress is what the caller, which reads the database's log, has reported with SetCaughtUp.
type readerProgress struct {
	caughtUp    bool
	behindSince time.Time // zero until it has caught up and fallen behind again
	reported    bool      // SetCaughtUp has been called
}

// backlogAge estimates how long a record with that timestamp has been waiting to be read.
//
// The timestamp alone can mislead, because it comes from another clock. If that is 30 s slow, every live event looks
// 30 s old. If it is fast, a backlog seems to lie in the future. So a distance from the present counts in either
// direction, but no record is taken to have waited for longer than the reader has been behind.
func (r readerProgress) backlogAge(timestamp, now time.Time) time.Duration {
	age := now.Sub(timestamp)
	switch {
	case !r.reported: // the timestamp is all that there is to go by
		return age
	case r.caughtUp:
		return 0
	case r.behindSince.IsZero(): // it has never caught up
		return age.Abs()
	}
	return min(age.Abs(), now.Sub(r.behindSince))
}

// plan is a sender's next request.
type plan struct {
	partitions int // how many it serves, from the start of sender.ready
	bytes      int
	due        time.Time // zero: now
}

func (next plan) dueNow() bool { return next.due.IsZero() }

// plan decides when the next request is due, and which partitions it serves, given that one is ready. Producer.mu is
// held.
//
// Few large requests cost a broker much less than many small ones, but waiting for records adds latency. With a
// Config.Linger of 5 ms:
//
//   - Light traffic is sent at once, unless that takes more than one request every 2 ms.
//   - Heavy traffic is sent every 5 ms.
//   - A backlog, whose records are at least a second old, is sent every 20 ms, and its partitions take turns.
//   - A deep backlog, at least ten seconds old, may wait up to 80 ms.
func (s *sender) plan(now time.Time) plan {
	p := s.producer

	// The partition that has waited longest shows whether this is a backlog.
	var age time.Duration
	var deepBacklog bool
	if queue := s.ready[0].queue; len(queue) > 0 {
		age = p.reader.backlogAge(time.UnixMilli(queue[0].timestamp(now)), now)
		deepBacklog = age >= deepBacklogAge && queue[0].hasDefaultTimestamp() // the commit time, and not a column's
	}

	next := plan{partitions: len(s.ready)}
	linger := p.cfg.Linger
	if age >= backlogAge {
		linger *= backlogFactor
		next.partitions = s.partitionsPerTurn(now, linger)
	}
	for _, part := range s.ready[:next.partitions] {
		next.bytes += part.bufferedBytes()
	}

	if s.mayLinger(next) {
		next.due = s.lingerEnd(linger, deepBacklog)
	}
	// Wait out a pause that the broker has imposed for a quota, unless it is too long for the sender's deadline.
	if s.throttledUntil.After(next.due) && !s.defersPause(now) {
		next.due = s.throttledUntil
	}
	if !next.due.After(now) {
		next.due = time.Time{}
	}
	return next
}

// partitionsPerTurn returns how many of the ready partitions a request serves during a backlog. Leaving some for a
// later turn pays only if their batches can grow meanwhile. Producer.mu is held.
func (s *sender) partitionsPerTurn(now time.Time, linger time.Duration) int {
	p := s.producer
	ready := len(s.ready)
	recordsArriving := now.Sub(p.lastPublish) < linger/2
	batchesCanGrow := recordsArriving || p.bufferedBytes >= p.bufferLimit() // or more records are waiting for room
	if batchesCanGrow && !p.urgent {
		return min(ready, max(minTurnPartitions, ready/turns))
	}
	return ready
}

// mayLinger reports whether the planned request can gain from waiting for more records. Producer.mu is held.
func (s *sender) mayLinger(next plan) bool {
	p := s.producer
	switch {
	case p.urgent, p.throttling.draining:
		return false // the caller only waits for acknowledgements
	case next.bytes >= p.cfg.BatchBytes:
		return false
	case next.bytes >= next.partitions*blockBytes && p.queuedBytes >= minBufferBytes/4:
		return false // the average batch fills a compression block, so larger ones would only cost memory
	case p.queuedBytes >= p.bufferLimit()/4*3:
		return false // the last quarter of the buffer fills while the request is in flight
	case s.inFlight == 0 && p.bufferedBytes >= p.bufferLimit():
		return false // the buffer is full, and this sender awaits no response that would make room
	}
	return true
}

// lingerEnd returns when a request that may linger is due. The zero time means now. Producer.mu is held.
func (s *sender) lingerEnd(linger time.Duration, deepBacklog bool) time.Time {
	p := s.producer
	lightTraffic := s.inFlight == 0 && s.recent.records < busyRecords
	// The caller is known to go on publishing, rather than to wait for these records' acknowledgements.
	callerContinues := p.announcesWaits && !p.callerWaiting

	switch {
	case lightTraffic && callerContinues:
		return s.recent.nextAllowed
	case lightTraffic:
		return time.Time{}
	case deepBacklog && callerContinues:
		// Each Publish restarts the linger, up to backlogFactor lingers after the last request.
		arriving := max(0, p.lastPublish.Sub(s.recent.lastRequest))
		return s.recent.lastRequest.Add(min(arriving+linger, backlogFactor*linger))
	}
	return s.recent.lastRequest.Add(linger)
}

// AnnounceWaits implements sink.Pacer. The caller promises to call ExpectWait before it waits.
func (p *Producer) AnnounceWaits() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announcesWaits = true
}

// ExpectWait implements sink.Pacer. The caller publishes nothing more until it has the acknowledgements.
func (p *Producer) ExpectWait() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.callerWaiting = true
	p.wakeSenders()
}

// SetCaughtUp implements sink.Pacer.
func (p *Producer) SetCaughtUp(caughtUp bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reader.caughtUp && !caughtUp {
		p.reader.behindSince = time.Now()
	}
	p.reader.caughtUp = caughtUp
	p.reader.reported = true
}

// SetUrgent sets whether the caller only waits for acknowledgements. While it does, nothing lingers.
func (p *Producer) SetUrgent(urgent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.urgent = urgent
	if urgent {
		p.wakeSenders()
	}
}
