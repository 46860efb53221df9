package chaos

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// totals counts what happened in a run.
type totals struct {
	faults, stops                  map[string]int // by kind and by code
	recoveries, commits, rollbacks int
	killedRecoveries               int // automatic ones
	undone, lateSaves, handovers   int
	guests                         guestTotals
	loads                          uint64
	slowestReturn                  time.Duration // from the end of a round's faults until a new row is delivered
}

// guestTotals shows how much of snapshots, dead letters and purging a run has reached.
type guestTotals struct{ admitted, rows, duplicates, interrupted, parked, purged, searches int }

func newTotals() totals { return totals{faults: map[string]int{}, stops: map[string]int{}} }

func (r *run) printSummary() {
	var b strings.Builder
	row := func(label, format string, args ...any) {
		fmt.Fprintf(&b, "\n  %-14s %s", label, fmt.Sprintf(format, args...))
	}
	row("faults", "%s", formatCounts(r.totals.faults))
	row("stops", "%s", formatCounts(r.totals.stops))
	row("late saves", "%d", r.totals.lateSaves)
	row("gave way", "%d", r.totals.handovers)
	row("recoveries", "%d; the slowest return to delivery took %v", r.totals.recoveries, r.totals.slowestReturn.Round(time.Second))
	if unattended() {
		row("  killed", "%d", r.totals.killedRecoveries)
	}
	row("writers", "%d commits, %d rollbacks, %d rows undone by failovers", r.totals.commits, r.totals.rollbacks, r.totals.undone)
	for _, c := range r.permanent {
		row(c.name, "%d rows, %d duplicates, %d searches; %d sessions of the resident instance", c.rows, c.duplicates, c.searches.Load(), c.resident.sessions())
		for _, state := range sampledStates {
			if trends := c.resident.trends(state); trends != nil {
				row("  "+state, "first → last %d samples: %v, %v, %v, %v", len(trends[0].early), trends[0], trends[1], trends[2], trends[3])
			}
		}
	}
	g := r.totals.guests
	row("guests", "%d, with %d rows, %d duplicates and %d searches; %d snapshots interrupted, %d events seen parked, %d rows purged while publishing",
		g.admitted, g.rows, g.duplicates, g.searches, g.interrupted, g.parked, g.purged)
	switch leaks, conclusive := r.leaks(); {
	case len(leaks) > 0:
		row("resources", "GROWING: %s", strings.Join(leaks, "; "))
	case conclusive:
		row("resources", "flat")
	default:
		row("resources", "too few rounds to tell")
	}
	result := "passed"
	if r.t.Failed() || !r.finished {
		result = "FAILED"
	}
	r.history.printf("%s: seed %d, %d rounds in %v%s", result, r.seed, r.round.number, time.Since(r.history.start).Round(time.Second), &b)
}

// sessions returns how often the instance's process has become active.
func (in *instance) sessions() (n int) {
	for _, line := range in.process.Lines() {
		if line.Msg == "active" {
			n++
		}
	}
	return n
}

func formatCounts(counts map[string]int) string {
	total, items := 0, []string{}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		total += counts[name]
		items = append(items, fmt.Sprintf("%s %d", name, counts[name]))
	}
	return strings.TrimSuffix(fmt.Sprintf("%d: %s", total, strings.Join(items, ", ")), ": ")
}

func (r *run) repeatCommand() string {
	command := fmt.Sprintf("make chaos DATABASE=%s SEED=%d DURATION=%v", r.service, r.seed, *durationFlag)
	if *faultsFlag != "" {
		command += fmt.Sprintf(" FAULTS='%s'", *faultsFlag)
	}
	if unattended() {
		command += " OPERATOR=none"
	}
	return command
}
