package main

import (
	"strings"
	"testing"
	"time"
)

func TestPausesReachBothPages(t *testing.T) {
	t.Parallel()
	var samples []Sample
	for round, reference := range []float64{9.04, 11, 10} {
		for _, s := range []Sample{
			{Case: kafkaReturns, Program: byOutboxd, Pause: 71.2},
			{Case: frozenBroker, Program: byDebezium, Pause: []float64{30, 60, 20}[round], Over: round == 1, Reference: reference, Events: 9, Duplicates: 2},
			{Case: frozenBroker, Program: byExactlyOnce, Pause: 60, Over: true, Reference: reference, Events: 9},
			{Case: frozenBroker, Program: byOutboxd, Pause: reference - 0.1, Reference: reference, Events: 9},
			{Case: frozenBroker, Program: byReference, Pause: reference, Events: 9},
		} {
			s.Workload, s.Round, s.Machine = brokerPauses, round+1, "2 cores, Z80, 1 GiB, 2026-01-01"
			samples = append(samples, s)
		}
	}
	page, err := updatePage(section(brokerPauses, ""), samples)
	if err != nil {
		t.Fatal(err)
	}
	got := page + pauseSummary(page)
	for _, want := range []string{
		`|  |  | reference | outboxd | outboxd, exactly once | Debezium |
|---|---|---|---|---|---|
| A broker freezes | pause, s | **10** (9–11) | **9.9** (8.9–11) | over 60 | **30** (20–over 60) |
|  | above the reference, s |  | 0 | **over 50** (over 49–over 51) | **21** (10–over 49) |
|  | missing, duplicated, reordered | 0, 0, 0 | 0, 0, 0 | 0, 0, 0 | 0, 6, 0 |
| Kafka is down for a minute | pause, s |  | 71 |  |  |

`,
		"| A broker freezes | 10 | 9.9 | over 60 | 30 |\n| Kafka is down for a minute |  | 71 |  |  |\n\nMeasured on 2 cores, Z80, 1 GiB.\n" + referenceNote,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in\n%s", want, got)
		}
	}
}

func TestREADMERepeatsTheTakeover(t *testing.T) {
	t.Parallel()
	var samples []Sample
	for program, pause := range map[string]float64{byOutboxd: 0.5, byExactlyOnce: 0.7, byDebezium: 6} {
		samples = append(samples, Sample{Workload: instancePauses, Case: killedInstance + ", Postgres", Program: program, Round: 1, Pause: pause})
	}
	page, err := updatePage(section(instancePauses, ""), samples)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := readmeTakeover(page), " | 0.5 | 6 |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("the README's row is %q, want it to end in %q", got, want)
	}
}

func TestLaneCountsDelaysAndErrors(t *testing.T) {
	t.Parallel()
	s := &stream{began: time.Now()}
	l := &lane{stream: s, arrived: make(map[int]time.Time)}
	receive := func(n int, delay time.Duration) { l.receive([]byte(tickPayload(n)), s.due(n).Add(delay)) }
	receive(0, time.Minute)
	start := l.mark()
	const late, lost, end = 1, 2, 2 * tickAggregates
	for n := lost + 1; n < end; n++ {
		receive(n, time.Millisecond)
	}
	receive(late, 30*time.Second)
	receive(late, 40*time.Second)

	want := Sample{Events: end - 1, Pause: 30, Missing: 1, Duplicates: 1, Reordered: 1}
	if got := l.since(start, s.due(end)); got != want {
		t.Errorf("since = %+v, want %+v", got, want)
	}
}
