package histories

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"
)

// Of the histories whose recovery can be proven, this percentage must need no decision in a strict run. A smaller
// sample is not judged.
const (
	requiredPercent = 95
	minimumSample   = 100
)

// summary adds up the histories of a run.
type summary struct {
	mu        sync.Mutex
	began     time.Time
	histories int
	failed    int
	affected  int // by a violation of any kind
	seeds     map[violationKind][]uint64
	excuses   map[*excuse]excuseCount
	automatic automaticRecoveries
	searches  searchTotals

	// A connector cannot tell another's records from those of deleted rows, so shared topics are counted apart.
	ownTopics, sharedTopics recoveries
}

type excuseCount struct{ histories, events int }

type recoveries struct {
	total   int
	refused []uint64
}

func newSummary() *summary {
	return &summary{began: time.Now(), seeds: make(map[violationKind][]uint64), excuses: make(map[*excuse]excuseCount)}
}

// add counts a history, and returns the kinds of violations that no earlier one had.
func (s *summary) add(seed uint64, h *history) (newKinds []violationKind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.histories++
	if len(h.violations) > 0 {
		s.affected++
	}
	if h.failsRun() {
		s.failed++
	}
	for _, v := range h.violations {
		if len(s.seeds[v.kind]) == 0 {
			newKinds = append(newKinds, v.kind)
		}
		s.seeds[v.kind] = append(s.seeds[v.kind], seed)
	}
	for x, events := range h.excused {
		s.excuses[x] = excuseCount{s.excuses[x].histories + 1, s.excuses[x].events + len(events)}
	}
	s.searches.add(seed, h)
	s.automatic.finished += h.automatic.finished
	s.automatic.killed += h.automatic.killed
	s.automatic.stops = append(s.automatic.stops, h.automatic.stops...)
	tally := &s.ownTopics
	if h.world.connectors > 1 {
		tally = &s.sharedTopics
	}
	if h.recovery.counted {
		tally.total++
	}
	if h.recovery.refusal != "" {
		tally.refused = append(tally.refused, seed)
		fmt.Printf("seed %d: recover needed a decision: %.200s\n", seed, h.recovery.refusal)
	}
	if s.histories%100 == 0 {
		fmt.Printf("%d histories after %.0f s, %d failed\n", s.histories, time.Since(s.began).Seconds(), s.failed)
	}
	return newKinds
}

func (s *summary) report(t *testing.T) {
	fmt.Printf("\n%d histories in %.0f s, %d failed\n", s.histories, time.Since(s.began).Seconds(), s.failed)
	fmt.Printf("%-48s %9s %7s\n", "Violations", "histories", "rate")
	fmt.Printf("  %-46s %s\n", "any", s.rate(s.affected))
	for _, kind := range slices.Sorted(maps.Keys(s.seeds)) {
		name := string(kind)
		if kind.failsRun() {
			name += " (fails the run)"
		}
		fmt.Printf("  %-46s %s  %s\n", name, s.rate(len(s.seeds[kind])), firstSeeds(s.seeds[kind]))
	}
	fmt.Printf("%-48s %9s %7s\n", "Excuses", "histories", "events")
	for _, x := range allExcuses {
		fmt.Printf("  %-46s %9d %7d\n", x.name, s.excuses[x].histories, s.excuses[x].events)
	}
	s.searches.report(t)
	if *operatorFlag == "none" { // the command gets mostly the cases that need a decision
		s.reportAutomatic(t)
		return
	}
	fmt.Println("Lost logs where the application kept its rows and their order could be known:")
	fmt.Println("  one connector:  ", s.ownTopics)
	fmt.Println("  shared topics:  ", s.sharedTopics)
	if own := s.ownTopics; *strictFlag && own.total >= minimumSample && own.unaided()*100 < own.total*requiredPercent {
		t.Errorf("recover --yes needed no further flag in fewer than %d of 100 histories", requiredPercent)
	}
}

// rate returns the columns for a number of histories.
func (s *summary) rate(histories int) string {
	return fmt.Sprintf("%9d %6.1f%%", histories, 100*float64(histories)/float64(max(1, s.histories)))
}

func (s *summary) reportAutomatic(t *testing.T) {
	a := s.automatic
	fmt.Printf("Automatic recoveries: %d finished, %d killed, %d stopped with reason\n", a.finished, a.killed, len(a.stops))
	counts := make(map[string]int)
	for _, reason := range a.stops {
		counts[reason]++
	}
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		fmt.Printf("  %-26s %4d\n", reason, counts[reason])
	}
	if *strictFlag && a.finished == 0 && s.histories >= 10 {
		t.Error("no automatic recovery finished")
	}
}

func (r recoveries) unaided() int { return r.total - len(r.refused) }

func (r recoveries) String() string {
	text := fmt.Sprintf("recover --yes needed no further flag in %d of %d histories", r.unaided(), r.total)
	if len(r.refused) > 0 {
		text += "; it did in " + firstSeeds(r.refused)
	}
	return text
}

func firstSeeds(seeds []uint64) string {
	sorted := slices.Sorted(slices.Values(seeds))
	return fmt.Sprint("seeds ", sorted[:min(len(sorted), 12)])
}
