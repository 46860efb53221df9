package main

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// backlogRounds returns three rounds; the machine was busy during the second.
func backlogRounds() []Sample {
	var all []Sample
	for i, busy := range []float64{1, 3, 1.1} {
		for _, s := range []Sample{
			{Program: byRawReader, Elapsed: 2 * busy},
			{Program: byOutboxd, Elapsed: 2.5 * busy, CPU: 2 * busy, PeakRSS: 40, Duplicates: i},
			{Program: byDebezium, Elapsed: 12.5 * busy, CPU: 20 * busy, StartCPU: 10 * busy, PeakRSS: 800},
		} {
			s.Workload, s.Round, s.Events, s.Machine, s.Server, s.Heap = "postgres-backlog", i+1, 500_000, "2 cores", "PostgreSQL 17", "512m"
			all = append(all, s)
		}
	}
	return all
}

func TestUpdatePageReplacesOnlyMeasuredTables(t *testing.T) {
	t.Parallel()
	const (
		before = "intro\n<!-- bench:postgres-backlog -->\n"
		after  = "<!-- /bench -->\nprose\n<!-- bench:idle -->\nearlier results\n<!-- /bench -->\n"
	)
	page, err := updatePage(section("summary", "")+before+"stale\n"+after, backlogRounds())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		before + "|  | events/s |",
		"| outboxd | **182,000** (66,700–200,000) | **4.4** (4–12) | **4.4** (4–12) | 40 |  | 0, 3, 0 |\n",
		"| *outboxd / Debezium* | 5 | 0.1 | 0.0667 | 0.05 |  |  |\n", // the busy round does not affect ratios
		"| *outboxd / raw reader* | 0.8 |  |  |  |  |  |\n",
		"\n`make bench WORK=PostgresBacklog` on 2 cores, PostgreSQL 17, Debezium heap 512m.\n" + after,
	} {
		if !strings.Contains(page, want) {
			t.Errorf("missing %q in\n%s", want, page)
		}
	}
	if _, err := updatePage(section("summary", "")+before+"<!-- bench:idle -->\n<!-- /bench -->\n", backlogRounds()); err == nil {
		t.Error("updatePage accepted a table without an end marker")
	}
}

func TestWriteUpdatesEveryTableOfTheManual(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	results, file := filepath.Join(dir, "results"), filepath.Join(dir, "performance.md")
	page, err := os.ReadFile("../../../docs/development/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	err = os.WriteFile(file, page, 0o600)
	for _, w := range workloads {
		err = errors.Join(err, Sample{Workload: w.name, Program: byOutboxd, Machine: "a test machine"}.appendTo(results))
	}
	if err = errors.Join(err, write(results, dir)); err != nil {
		t.Fatal(err)
	}
	page, err = os.ReadFile(file)
	if got := strings.Count(string(page), "a test machine"); err != nil || got != len(workloads) {
		t.Errorf("updated %d of %d tables: %v", got, len(workloads), err)
	}
	if _, err := os.Stat(filepath.Join(dir, "performance.svg")); err != nil {
		t.Error(err)
	}
}

func section(name, text string) string {
	return "<!-- bench:" + name + " -->\n" + text + "<!-- /bench -->\n"
}

// twoRuns returns a page that was updated with the Postgres backlog, and later with two other workloads alone.
func twoRuns(t *testing.T) string {
	t.Helper()
	page := section("summary", "") + section("postgres-backlog", "") + section("partitions", "") + section("steady-1000", "")
	later := []Sample{
		{Workload: "steady-1000", Program: byOutboxd, Elapsed: 10, CPU: 1, P50: 2, PeakRSS: 30},
		{Workload: "steady-1000", Program: byDebezium, Elapsed: 10, CPU: 8, P50: 9},
	}
	for round, took := range []float64{2, 1, 1.25} {
		later = append(later,
			Sample{Workload: "partitions", Program: byFewPartitions, Round: round, Events: 1000, Elapsed: 1, CPU: 1, PeakRSS: 41},
			Sample{Workload: "partitions", Program: byManyPartitions, Round: round, Events: 1000, Elapsed: took, CPU: took, PeakRSS: 1044})
	}
	for _, samples := range [][]Sample{backlogRounds(), later} {
		var err error
		if page, err = updatePage(page, samples); err != nil {
			t.Fatal(err)
		}
	}
	return page
}

func TestSummaryCoversEarlierRuns(t *testing.T) {
	t.Parallel()
	_, got, _, _ := cutSection(twoRuns(t), "summary")
	for _, want := range []string{
		"| Postgres backlog | Debezium | **5×** the rate | 1/15 | 40 MiB |\n",
		"| Postgres backlog | raw reader | **0.8×** the rate |  | 40 MiB |\n",
		"| 1,000 partitions | 6 partitions | **0.8×** the rate | 1.3× | 1040 MiB |\n",
		"| Steady 1,000 events/s | Debezium | **1/4.5** the median latency | 1/8 | 30 MiB |\n",
		"| Postgres snapshot | COPY | not measured |  |  |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in\n%s", want, got)
		}
	}
}

func TestChartDrawsMediansAndRanges(t *testing.T) {
	t.Parallel()
	svg := chart(twoRuns(t))
	for _, want := range []string{`width="400"`, ">5×<", ">1,000 partitions / 6 partitions<", `width="320"`, `x1="430" x2="630"`} {
		if !strings.Contains(svg, want) {
			t.Errorf("missing %s in\n%s", want, svg)
		}
	}
	for d := xml.NewDecoder(strings.NewReader(svg)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

func TestRemoveWorkloadKeepsOtherSamples(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "results")
	for _, s := range backlogRounds() {
		if err := s.appendTo(file); err != nil {
			t.Fatal(err)
		}
	}
	other := Sample{Workload: "idle", Program: byOutboxd}
	if err := errors.Join(other.appendTo(file), removeWorkload(file, "idle"), removeWorkload(file+".missing", "idle")); err != nil {
		t.Fatal(err)
	}
	got, err := readSamples(file)
	if err != nil || len(got) != 9 || got[8] != backlogRounds()[8] {
		t.Errorf("readSamples = %+v, %v; want the 9 backlog samples", got, err)
	}
}
