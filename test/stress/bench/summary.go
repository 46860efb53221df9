package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// headline is a row of the summary: one program of a workload, compared with another.
type headline struct {
	title, workload string
	program, base   string
}

var headlines = []headline{
	{"Postgres backlog", "postgres-backlog", byOutboxd, byDebezium},
	{"MySQL backlog", "mysql-backlog", byOutboxd, byDebezium},
	{"TLS, three brokers, 5 ms away", "production", byOutboxd, byDebezium},
	{"The same, exactly once", "production", byExactlyOnce, byDebezium},
	{"16 KiB payloads", "large-payloads", byOutboxd, byDebezium},
	{"Steady 1,000 events/s", "steady-1000", byOutboxd, byDebezium},
	{"Postgres backlog", "postgres-backlog", byOutboxd, byRawReader},
	{"1,000 partitions", "partitions", byManyPartitions, byFewPartitions},
	{"Postgres snapshot", "snapshot", byOutboxd, byCopy},
}

// summary returns the table that opens the page. It is derived from the page's other tables, not from samples, so that
// it also covers the workloads that were not run again.
func summary(page string) string {
	var b strings.Builder
	b.WriteString("| Workload | Compared with | Speed | CPU time | Peak RSS |\n|---|---|---|---|---|\n")
	for _, h := range headlines {
		speed, cpu, memory := "not measured", "", ""
		if s := h.ratio(page, rateColumn); s.median > 0 {
			speed = "**" + formatMultiple(s.median) + "** the rate"
		} else if s := h.ratio(page, p50Column); s.median > 0 {
			speed = "**" + formatFraction(s.median) + "** the median latency"
		}
		if s := h.ratio(page, relayCPUColumn); s.median > 0 {
			cpu = formatFraction(s.median)
		}
		if s := readCell(page, h.workload, h.program, peakRSSColumn); s.median > 0 {
			memory = fmt.Sprintf("%.0f MiB", s.median)
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", h.title, h.base, speed, cpu, memory)
	}
	return b.String()
}

func (h headline) ratio(page string, columns ...string) spread {
	return readCell(page, h.workload, ratioLabel(h.program, h.base), columns...)
}

// readCell returns the figure in a row of a workload's table, in whichever of the columns it has. It returns zeros if
// there is none.
func readCell(page, workloadName, row string, columns ...string) spread {
	_, table, _, _ := cutSection(page, workloadName)
	column := -1
	for line := range strings.Lines(table) {
		cells := strings.Split(line, "|")
		if column < 0 {
			column = slices.IndexFunc(cells, func(c string) bool { return slices.Contains(columns, strings.TrimSpace(c)) })
		} else if len(cells) > column && strings.TrimSpace(cells[1]) == row {
			return parseSpread(cells[column])
		}
	}
	return spread{}
}

// parseSpread is the inverse of spread.text.
func parseSpread(text string) spread {
	var numbers []float64
	for field := range strings.FieldsFuncSeq(strings.ReplaceAll(text, ",", ""), func(r rune) bool { return strings.ContainsRune(" *(–)", r) }) {
		v, _ := strconv.ParseFloat(field, 64)
		numbers = append(numbers, v)
	}
	return summarize(numbers)
}

func formatMultiple(v float64) string { return strconv.FormatFloat(round(v, 2), 'f', -1, 64) + "×" }

// formatFraction writes a small ratio as 1/n.
func formatFraction(v float64) string {
	if v > 0.5 {
		return formatMultiple(v)
	}
	return "1/" + strconv.FormatFloat(round(1/v, 2), 'f', -1, 64)
}
