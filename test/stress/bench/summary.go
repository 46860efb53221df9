package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// headline is a row of the summary: a workload that compares outboxd with Debezium.
type headline struct{ title, workload string }

var headlines = []headline{
	{"Postgres backlog", "postgres-backlog"},
	{"MySQL backlog", "mysql-backlog"},
	{"Postgres backlog, busy neighbor", "postgres-neighbor"},
	{"MySQL backlog, busy neighbor", "mysql-neighbor"},
	{"Postgres backlog, ten per transaction", "postgres-batched"},
	{"The same with TLS, three brokers, 5 ms away", "production"},
	{"Postgres, steady 1,000 events/s", "postgres-steady"},
	{"MySQL, steady 1,000 events/s", "mysql-steady"},
}

// summary returns the table of the user's page. It is derived from the page of results, not from samples, so that
// it also covers the workloads that were not run again.
func summary(page string) string {
	var b strings.Builder
	b.WriteString("| Workload | Speed | Relay CPU | Database CPU | Broker CPU | Memory |\n|---|---|---|---|---|---|\n")
	var names []string
	for _, h := range headlines {
		names = append(names, h.workload)
		speed := "not measured"
		if s := h.ratio(page, rateColumn); s.median > 0 {
			speed = "**" + formatMultiple(s.median) + "** the rate"
		} else if s := h.ratio(page, p50Column); s.median > 0 {
			speed = "**" + formatFraction(s.median) + "** the median latency"
		}
		row := []string{h.title, speed}
		for _, column := range []string{relayCPUColumn, databaseCPUColumn, brokerCPUColumn, peakRSSColumn} {
			row = append(row, formatFraction(h.ratio(page, column).median))
		}
		fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
	}
	return b.String() + measuredOn(page, names...)
}

// readmeTable returns the few absolute figures that the README repeats.
func readmeTable(page string) string {
	var b strings.Builder
	b.WriteString("| One event per transaction | outboxd | Debezium |\n|---|---|---|\n")
	var names []string
	for _, row := range []struct{ title, workload, column string }{
		{"Postgres backlog, events/s", "postgres-backlog", rateColumn},
		{"MySQL backlog, events/s", "mysql-backlog", rateColumn},
		{"Postgres backlog among 20 other writes per event, events/s", "postgres-neighbor", rateColumn},
		{"Peak memory in the Postgres backlog, MiB", "postgres-backlog", peakRSSColumn},
		{"Median latency from Postgres at 1,000 events/s, ms", "postgres-steady", p50Column},
	} {
		names = append(names, row.workload)
		median := func(program string) string {
			return formatNumber(readCell(page, row.workload, program, row.column).median)
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", row.title, median(byOutboxd), median(byDebezium))
	}
	return b.String() + readmeTakeover(page) + measuredOn(page, append(names, instancePauses)...)
}

func (h headline) ratio(page, column string) spread {
	return readCell(page, h.workload, ratioLabel(byOutboxd, byDebezium), column)
}

// measuredOn returns a sentence that names the machines in the captions of the workloads' tables.
func measuredOn(page string, workloadNames ...string) string {
	var machines []string
	for _, name := range workloadNames {
		_, table, _, _ := cutSection(page, name)
		for _, m := range machineInCaption.FindAllString(table, -1) {
			if !slices.Contains(machines, m) {
				machines = append(machines, m)
			}
		}
	}
	if len(machines) == 0 {
		return ""
	}
	return "\nMeasured on " + strings.Join(machines, " and on ") + ".\n"
}

var machineInCaption = regexp.MustCompile(`\d+ cores, [^,]+, \d+ GiB`)

// readCell returns the figure in a row of a workload's table, in the column whose name starts with heading. It returns
// zeros if there is none.
func readCell(page, workloadName, row, heading string) spread {
	return parseSpread(cellText(page, workloadName, row, heading))
}

// cellText is like readCell, but returns the cell as it is written.
func cellText(page, workloadName, row, heading string) string {
	_, table, _, _ := cutSection(page, workloadName)
	isHeading := func(cell string) bool { return strings.HasPrefix(strings.TrimSpace(cell), heading) }
	column := -1
	for line := range strings.Lines(table) {
		cells := strings.Split(line, "|")
		if column < 0 {
			column = slices.IndexFunc(cells, isHeading)
		} else if len(cells) > column && strings.TrimSpace(cells[1]) == row {
			return strings.TrimSpace(cells[column])
		}
	}
	return ""
}

// parseSpread is the inverse of spread.text, which writes "**1,200** (1,100–1,300)" or a single number.
func parseSpread(text string) spread {
	isSeparator := func(r rune) bool { return strings.ContainsRune(" *(–)", r) }
	var numbers []float64
	for field := range strings.FieldsFuncSeq(strings.ReplaceAll(text, ",", ""), isSeparator) {
		v, _ := strconv.ParseFloat(field, 64)
		numbers = append(numbers, v)
	}
	return summarize(numbers)
}

// medianText returns a cell without its range.
func medianText(cell string) string {
	median, _, _ := strings.Cut(cell, " (")
	return strings.Trim(median, "*")
}

func formatMultiple(v float64) string { return formatNumber(v) + "×" }

// formatFraction writes a small ratio as 1/n.
func formatFraction(v float64) string {
	if v == 0 {
		return ""
	}
	if v > 0.5 {
		return formatMultiple(v)
	}
	return "1/" + formatNumber(1/v)
}
