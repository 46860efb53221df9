package main

import (
	"fmt"
	"sync"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/roundtrips"
)

const neighbors = 50

// benchmarkRoundTrips counts sequential round trips. It has one round, because counts hardly vary.
func benchmarkRoundTrips(b *testing.B) {
	b.Run("alone", func(b *testing.B) { countAll(b, false) })
	b.Run("neighbors", func(b *testing.B) {
		roundtrips.AddNeighbors(b, services()[0], neighbors)
		countAll(b, true)
	})
}

// countAll measures each build on each database. A count mostly waits, so several run at once. This checkout's take
// turns, because its requests overlap, and a busy machine could make them count as sequential.
func countAll(b *testing.B, hasNeighbors bool) {
	b.Helper()
	var running sync.WaitGroup
	var turn sync.Mutex
	all := builds(b)
	counted := make([][]Sample, len(services())*len(all))
	for i, service := range services() {
		for j, bd := range all {
			running.Go(func() {
				if isCurrent(bd.program) {
					turn.Lock()
					defer turn.Unlock()
				}
				counted[i*len(all)+j] = countTrips(b, service, bd, hasNeighbors)
			})
		}
	}
	running.Wait()
	for _, samples := range counted {
		for _, s := range samples {
			record(b, 0, s)
		}
	}
}

func countTrips(b *testing.B, service string, bd build, hasNeighbors bool) (samples []Sample) {
	b.Helper()
	c := roundtrips.New(b, roundtrips.Setup{Service: service, ExactlyOnce: bd.delivery == "exactly-once", Binary: bd.binary})
	add := func(name string, count roundtrips.Count) {
		if hasNeighbors {
			name += fmt.Sprintf(" beside %d connectors", neighbors)
		}
		samples = append(samples, Sample{Workload: roundTrips, Case: onDatabase(name, service), Program: bd.program, Trips: count.Trips})
	}
	add(tripsOfFirstStart, c.FirstStart(b))
	add(tripsOfStart, c.Start(b))
	add(tripsOfCheck, c.Check(b))
	if !hasNeighbors {
		add(tripsOfTakeover, c.Takeover(b, syscall.SIGKILL))
	}
	return samples
}
