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
			{Program: byOutboxd, Elapsed: 2.5 * busy, CPU: 2 * busy, DatabaseCPU: 2, BrokerCPU: 1, PeakRSS: 40, Duplicates: i},
			{Program: byDebezium, Elapsed: 12.5 * busy, CPU: 20 * busy, StartCPU: 10 * busy, DatabaseCPU: 2.5, BrokerCPU: 4, PeakRSS: 800},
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
	page, err := updatePage(before+"stale\n"+after, backlogRounds())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		before + "|  | events/s |",
		"| outboxd | **180,000** (67,000–200,000) | **4.4** (4–12) | **4.4** (4–12) | 4 | 2 | 40 | 0, 3, 0 |\n",
		"| *outboxd / Debezium* | 5 | 0.1 | 0.067 | 0.8 | 0.25 | 0.05 |  |\n", // the busy round does not affect ratios
		"| *outboxd / raw reader* | 0.8 |  |  |  |  |  |  |\n",
		"\n`make bench WORK=PostgresBacklog` on 2 cores, PostgreSQL 17, Debezium heap 512m. Rounds: 3.\n" + after,
	} {
		if !strings.Contains(page, want) {
			t.Errorf("missing %q in\n%s", want, page)
		}
	}
	if _, err := updatePage(before+"<!-- bench:idle -->\n<!-- /bench -->\n", backlogRounds()); err == nil {
		t.Error("updatePage accepted a table without an end marker")
	}
}

func TestWriteUpdatesEveryTableOfTheManual(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	results := filepath.Join(dir, "results")
	var err error
	for _, name := range []string{resultsPage, summaryPage, readmePage} {
		file := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(committed(t, name)), 0o600))
	}
	for _, w := range workloads {
		err = errors.Join(err, Sample{Workload: w.name, Program: byOutboxd, Machine: "a test machine"}.appendTo(results))
	}
	for _, m := range matrices {
		err = errors.Join(err, Sample{Workload: m.name, Case: "a case", Program: byOutboxd, Machine: "a test machine"}.appendTo(results))
	}
	for _, name := range weekWorkloads {
		err = errors.Join(err, Sample{Workload: name, Case: "a case", Program: byOutboxd, Machine: "a test machine"}.appendTo(results))
	}
	for _, d := range featureDatabases {
		err = errors.Join(err, Sample{Workload: d.workload(), Case: plainStream, Program: byOutboxd, Machine: "a test machine"}.appendTo(results))
	}
	if err = errors.Join(err, write(results, dir)); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(dir, resultsPage))
	want := len(workloads) + len(matrices) + len(weekWorkloads) + len(featureDatabases)
	if got := strings.Count(string(page), "a test machine"); err != nil || got != want {
		t.Errorf("updated %d of %d tables: %v", got, want, err)
	}
	if _, err := os.Stat(filepath.Join(dir, chartFile)); err != nil {
		t.Error(err)
	}
}

func committed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRepeatedFiguresMatchTheResults(t *testing.T) {
	t.Parallel()
	page := committed(t, resultsPage)
	for name, want := range map[string]string{summaryPage: summary(page), readmePage: readmeTable(page), chartFile: chart(page)} {
		if !strings.Contains(committed(t, name), want) {
			t.Errorf("%s lacks\n%s", name, want)
		}
	}
	for name, want := range map[string]string{
		resultsPage: section("pauses", pauseSummary(page)),
		summaryPage: section("features", featureSummary(page)),
	} {
		if !strings.Contains(committed(t, name), want) {
			t.Errorf("%s lacks\n%s", name, want)
		}
	}
}

func section(name, text string) string {
	return "<!-- bench:" + name + " -->\n" + text + "<!-- /bench -->\n"
}

// twoRuns returns a page that was updated with the Postgres backlog, and later with two other workloads alone.
func twoRuns(t *testing.T) string {
	t.Helper()
	page := section("postgres-backlog", "") + section("mysql-backlog", "") + section("postgres-steady", "")
	later := []Sample{
		{Workload: "postgres-steady", Program: byOutboxd, Elapsed: 10, CPU: 1, BrokerCPU: 3, P50: 2},
		{Workload: "postgres-steady", Program: byDebezium, Elapsed: 10, CPU: 10, BrokerCPU: 2, P50: 9},
	}
	for round, took := range []float64{2, 1, 1.25} {
		later = append(later,
			Sample{Workload: "mysql-backlog", Program: byDebezium, Round: round, Events: 1000, Elapsed: 5},
			Sample{Workload: "mysql-backlog", Program: byOutboxd, Round: round, Events: 1000, Elapsed: took})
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
	got := summary(twoRuns(t)) + readmeTable(twoRuns(t))
	for _, want := range []string{
		"| Postgres backlog | **5×** the rate | 1/10 | 0.8× | 1/4 | 1/20 |\n",
		"| Postgres, steady 1,000 events/s | **1/4.5** the median latency | 1/10 |  | 1.5× |  |\n",
		"| MySQL backlog, busy neighbor | not measured |  |  |  |  |\n",
		"| Postgres backlog, events/s | 180,000 | 36,000 |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in\n%s", want, got)
		}
	}
}

func TestFeatureTablesCompareWithinARound(t *testing.T) {
	t.Parallel()
	samples := []Sample{
		{Workload: "features-mysql", Case: purgeCommand, Events: 200_000, Elapsed: 45, CPU: 9, PeakRSS: 130, Floor: 2, StreamCPU: 4, Over: true},
		{Workload: "features-postgres", Case: statusCommand, Elapsed: 0.03, CPU: 0.02, PeakRSS: 30, StreamCPU: 4},
		{Workload: "features-postgres", Case: purgeCommand + aTenth, Events: 20_000, Elapsed: 1, CPU: 0.3, PeakRSS: 50},
	}
	for _, busy := range []float64{1, 2, 1} {
		samples = append(samples, Sample{
			Workload: "features-postgres", Case: purgeCommand, Events: 200_000, Elapsed: 4 * busy, CPU: 2.4, PeakRSS: 90,
			Floor: 3 * busy, StreamCPU: 4, VerifyCPU: 1.6, SmallCPU: 0.3,
		})
	}
	for i := range samples {
		samples[i].Program = byOutboxd
	}
	page, err := updatePage(section("features-postgres", "")+section("features-mysql", ""), samples)
	if err != nil {
		t.Fatal(err)
	}
	got := page + featureSummary(page)
	for _, want := range []string{
		"| `purge` | 200,000 | **4** (4–8) | **50,000** (25,000–50,000) | 2.4 | 90 | **3** (3–6) | 0.75 | 3 | 1.5 | 8 |\n| `purge`, small | 20,000 |",
		"| `purge` | 200,000 | over 45 |  |  | 130 | 2 |  |  |  |  |\n",
		"| `purge` | 50,000/s | 90 | over 45 s | 130 |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in\n%s", want, got)
		}
	}
}

func TestChartDrawsMediansAndRanges(t *testing.T) {
	t.Parallel()
	svg := chart(twoRuns(t))
	for _, want := range []string{`width="400"`, ">5×<", ">MySQL backlog<", `width="320"`, `x1="500" x2="700"`} {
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

func TestRemoveSamplesKeepsOtherWorkloads(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "results")
	for _, s := range backlogRounds() {
		if err := s.appendTo(file); err != nil {
			t.Fatal(err)
		}
	}
	other := Sample{Workload: "idle", Program: byOutboxd}
	if err := errors.Join(other.appendTo(file), removeSamples(file, "idle", ""), removeSamples(file+".missing", "idle", "")); err != nil {
		t.Fatal(err)
	}
	got, err := readSamples(file)
	if err != nil || len(got) != 9 || got[8] != backlogRounds()[8] {
		t.Errorf("readSamples = %+v, %v; want the 9 backlog samples", got, err)
	}
}
