package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/release"
)

// matrix describes a table of BenchmarkPauses, or that of rejections. It has a column for each program, and some lines for each case.
type matrix struct {
	name      string // matches Sample.Workload and the table's marker
	benchmark string // without the prefix "Benchmark"
	lines     []line
}

// line is a figure of a matrix. Its cell is empty if the runs lack that figure.
type line struct {
	name string
	cell func(runs []Sample) string
}

// The workloads of BenchmarkPauses.
const (
	brokerPauses   = "pauses-brokers"
	databasePauses = "pauses-database"
	instancePauses = "pauses-instances"
	startPauses    = "pauses-first-start"
	backfillPauses = "pauses-backfill"
	idleStandby    = "standby"
	roundTrips     = "round-trips"
)

var pauseWorkloads = []string{brokerPauses, databasePauses, instancePauses, startPauses, backfillPauses}

var matrices = []matrix{
	{brokerPauses, "Pauses/brokers", pauseLines},
	{databasePauses, "Pauses/database", pauseLines},
	{instancePauses, "Pauses/instances", pauseLines},
	{startPauses, "Pauses/first-start", pauseLines},
	{backfillPauses, "Pauses/backfill", pauseLines},
	{idleStandby, "Pauses/standby", []line{
		{"RSS, MiB", cellOf(rss)},
		{"own CPU" + ofACore, cellOf(cpuPercent)},
		{databaseCPUColumn + ofACore, cellOf(databaseCPUPercent)},
		{brokerCPUColumn + ofACore, cellOf(brokerCPUPercent)},
	}},
	{roundTrips, "Pauses/trips", []line{{"round trips", cellOf(func(s Sample) float64 { return float64(s.Trips) })}}},
	{rejections, "Features/postgres/large/rejections", rejectionLines},
}

// The workload of BenchmarkFeatures that counts what rejections cost, and its cases.
const (
	rejections = "rejections"

	tooLargeEvents    = "100 of 20,000 events are too large"
	futureEvents      = "100 of 20,000 have a future timestamp"
	keylessEvents     = "8 of 800 lack a key"
	releasingRejected = "Releasing 200 aggregates of 10 events"
	manyEntries       = "Releasing an entry for each event"
)

var rejectionLines = []line{
	{secondsColumn, func(runs []Sample) string { return boundedText(runs, func(s Sample) float64 { return s.Elapsed }) }},
	{"restarts", ofRejectedBacklog(func(s Sample) float64 { return float64(s.Restarts) })},
	{"duplicates", ofRejectedBacklog(func(s Sample) float64 { return float64(s.Duplicates) })},
	{"requests", cellIfAny(func(s Sample) float64 { return float64(s.Requests) })},
	{peakRSSColumn, func(runs []Sample) string {
		if runs[0].Case != manyEntries {
			return ""
		}
		return cellOf(peakRSS)(runs)
	}},
	{"the same while parking", cellIfAny(func(s Sample) float64 { return s.ParkingRSS })},
}

// cellIfAny is like cellOf, for a figure that only some cases have.
func cellIfAny(f figure) func([]Sample) string {
	return func(runs []Sample) string { return spreadOf(runs, f).text(formatNumber) }
}

// ofRejectedBacklog returns the cell of a count, which may be zero, for the cases that are not releases.
func ofRejectedBacklog(count figure) func([]Sample) string {
	return func(runs []Sample) string {
		isRelease := runs[0].Case == releasingRejected || runs[0].Case == manyEntries
		if isRelease || slices.ContainsFunc(runs, func(s Sample) bool { return s.Over }) {
			return ""
		}
		return spreadOf(runs, count).measuredText(formatNumber)
	}
}

var pauseLines = []line{
	{"pause, s", func(runs []Sample) string { return boundedText(runs, func(s Sample) float64 { return s.Pause }) }},
	{"above the reference, s", func(runs []Sample) string {
		if runs[0].Reference == 0 {
			return ""
		}
		return boundedText(runs, func(s Sample) float64 { return max(s.Pause-s.Reference, 0) })
	}},
	{"missing, duplicated, reordered", func(runs []Sample) string {
		if runs[0].Events == 0 {
			return ""
		}
		return deliveryErrors(runs)
	}},
}

// The events of BenchmarkPauses. A case is an event, followed by the database if that matters.
const (
	frozenBroker   = "A broker freezes"
	killedBroker   = "A broker is killed"
	firstEvent     = "A first event for another broker meanwhile"
	brokerRestarts = "Rolling restart of the brokers"
	kafkaReturns   = "Kafka is down for a minute"
	databaseReturn = "The database restarts"
	switchover     = "Switchover"
	rollingUpdate  = "Rolling update"
	killedInstance = "The active instance is killed"
	firstStart     = "First start with `now`"

	largeBackfill   = "300,000 events in one transaction"
	dividedBackfill = "300,000 events in transactions of 1,000"

	tripsOfTakeover   = "A takeover"
	tripsOfStart      = "A start"
	tripsOfFirstStart = "A first start"
	tripsOfCheck      = "`check`"
)

var eventOrder = []string{
	frozenBroker, killedBroker, firstEvent, brokerRestarts, kafkaReturns, databaseReturn, switchover,
	rollingUpdate, killedInstance, firstStart, largeBackfill, dividedBackfill,
	tripsOfTakeover, tripsOfStart, tripsOfFirstStart, tripsOfCheck,
	tooLargeEvents, futureEvents, keylessEvents, releasingRejected, manyEntries,
}

// The labels of the latest release.
var (
	byRelease            = release.Latest().Version
	byReleaseExactlyOnce = byRelease + ", exactly once"
)

var programOrder = []string{byReference, byOutboxd, byExactlyOnce, byBaseline, byRelease, byReleaseExactlyOnce, byDebezium}

func (m matrix) table(samples []Sample) string {
	ran := programs(samples, m.name)
	columns := slices.DeleteFunc(slices.Clone(programOrder), func(p string) bool { return !slices.Contains(ran, p) })
	cases := distinct(samples, m.name, func(s Sample) string { return s.Case })
	slices.SortStableFunc(cases, func(a, b string) int { return cmp.Compare(eventIndex(a), eventIndex(b)) })

	rows := [][]string{append([]string{"", ""}, columns...)}
	for _, name := range cases {
		label := name
		for _, l := range m.lines {
			cells := make([]string, len(columns))
			for i, program := range columns {
				runs := slices.DeleteFunc(filterSamples(samples, m.name, program), func(s Sample) bool { return s.Case != name })
				if len(runs) > 0 {
					cells[i] = l.cell(runs)
				}
			}
			if strings.Join(cells, "") != "" {
				rows = append(rows, append([]string{label, l.name}, cells...))
				label = ""
			}
		}
	}
	return markdown(rows)
}

func eventIndex(caseName string) int {
	return slices.IndexFunc(eventOrder, func(event string) bool { return strings.HasPrefix(caseName, event) })
}

// cellOf returns the cell of a figure that every run has, and that may be zero.
func cellOf(f figure) func([]Sample) string {
	return func(runs []Sample) string { return spreadOfAll(runs, f).measuredText(formatNumber) }
}

func spreadOfAll(runs []Sample, f figure) spread {
	all := make([]float64, len(runs))
	for i, s := range runs {
		all[i] = f(s)
	}
	return summarize(all)
}

// boundedText marks the figures that are only a lower bound, because a run that was cut off contributes to them.
func boundedText(runs []Sample, f figure) string {
	sorted := slices.SortedFunc(slices.Values(runs), func(a, b Sample) int { return cmp.Compare(f(a), f(b)) })
	return spreadOfAll(runs, f).measuredText(func(v float64) string {
		// A median of two runs also depends on the next higher one.
		next := slices.IndexFunc(sorted, func(s Sample) bool { return f(s) >= v })
		if slices.ContainsFunc(sorted[:next+1], func(s Sample) bool { return s.Over }) {
			return "over " + formatNumber(v)
		}
		return formatNumber(v)
	})
}

// pauseRow is the median pause of each program in one case, as the page of results has it.
type pauseRow struct {
	name    string
	medians map[string]string
}

// readPauses returns the cases on the page of results.
func readPauses(page string) (rows []pauseRow) {
	for _, name := range pauseWorkloads {
		_, table, _, _ := cutSection(page, name)
		var header []string
		for text := range strings.Lines(table) {
			cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(text, "| "), " |\n"), " | ")
			if header == nil {
				header = cells
			}
			if len(cells) < 3 || cells[0] == "" {
				continue
			}
			row := pauseRow{cells[0], make(map[string]string)}
			for i := 2; i < len(cells); i++ {
				row.medians[header[i]] = medianText(cells[i])
			}
			rows = append(rows, row)
		}
	}
	return rows
}

func pauseTable(rows []pauseRow) string {
	columns := []string{byReference, byOutboxd, byExactlyOnce, byDebezium}
	table := [][]string{append([]string{"Longest delay, s"}, columns...)}
	for _, row := range rows {
		cells := []string{row.name}
		for _, program := range columns {
			cells = append(cells, row.medians[program])
		}
		table = append(table, cells)
	}
	return markdown(table)
}

const notMeasured = "Not measured yet.\n"

const referenceNote = "The reference is a Kafka producer that sends each event directly after its commit, without a relay. It has to notice a failure and retry too, so a relay can be faster.\n"

// pauseSummary returns one table with the medians of all pauses, without those of the earlier release.
func pauseSummary(page string) string {
	rows := readPauses(page)
	if len(rows) == 0 {
		return notMeasured
	}
	return pauseTable(rows) + measuredOn(page, pauseWorkloads...) + referenceNote
}

// readmeTakeover returns the row of the README's table for the one pause that it repeats, or "" if that is not measured.
func readmeTakeover(page string) string {
	for _, row := range readPauses(page) {
		if row.name == killedInstance+", Postgres" {
			return fmt.Sprintf("| Longest delay when the active instance is killed, Postgres, s | %s | %s |\n", row.medians[byOutboxd], row.medians[byDebezium])
		}
	}
	return ""
}
