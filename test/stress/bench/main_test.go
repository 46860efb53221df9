package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

var (
	results      = flag.String("results", "../../../bin/bench.jsonl", "file to append samples to")
	rounds       = flag.Int("rounds", 3, "number of runs per contender")
	skipDebezium = flag.Bool("alone", false, "skip Debezium")
	baselinePath = flag.String("baseline", "", "absolute path of another outboxd binary to measure in the same rounds")
	events       = flag.Int("events", 500_000, "number of events in a backlog")
	warmFor      = flag.Duration("warm", 30*time.Second, "how long to warm each broker up; 0 for one that has already run a benchmark")
	heap         = flag.String("heap", "512m", "Debezium's maximum heap sizes, such as 512m,2g (Kafka Connect's default is 2g)")
)

// jvm is a heap size for Debezium. The suffix labels every size but the first.
type jvm struct{ size, suffix string }

func heaps() (all []jvm) {
	if *skipDebezium {
		return nil
	}
	for i, size := range strings.Split(*heap, ",") {
		all = append(all, jvm{size, ""})
		if i > 0 {
			all[i].suffix = heapSuffix + size
		}
	}
	return all
}

func TestMain(m *testing.M) { harness.Main(m) }

// recorded holds the workloads and cases that have a sample from this run.
var recorded = make(map[[2]string]bool)

// unprinted holds the workloads whose table the running benchmark will print.
var unprinted = make(map[string]bool)

// record saves and prints a sample. The first sample of a workload, or of a case, replaces those of earlier runs.
func record(b *testing.B, round int, s Sample) {
	b.Helper()
	s.Round, s.Machine = round+1, machine()
	if key := [2]string{s.Workload, s.Case}; !recorded[key] {
		recorded[key] = true
		if err := removeSamples(*results, s.Workload, s.Case); err != nil {
			b.Fatal(err)
		}
	}
	printTableLater(b, s.Workload)
	if err := s.appendTo(*results); err != nil {
		b.Fatal(err)
	}
	if s.Case != "" {
		fmt.Fprintf(os.Stderr, "%s %s, round %d: %s: %s\n", time.Now().Format(time.TimeOnly), s.Case, s.Round, s.Program, describe(s))
		return
	}
	fmt.Fprintf(os.Stderr, "%s, round %d: %s: %d events, start %.2f s, %.2f s, CPU %.2f s, database %.2f s, broker %.2f s, %.0f MiB, p50 %.2f ms, p99 %.2f ms\n",
		s.Workload, s.Round, s.Program, s.Events, s.Start, s.Elapsed, s.CPU, s.DatabaseCPU, s.BrokerCPU, max(s.PeakRSS, s.RSS), s.P50, s.P99)
}

// describe returns the figures that a table with cases would show for one sample.
func describe(s Sample) string {
	var figures []string
	if slices.Contains(weekWorkloads, s.Workload) {
		for _, c := range weekColumns {
			figures = append(figures, c.name+": "+formatNumber(c.figure(s)))
		}
	}
	if strings.HasPrefix(s.Workload, featureWorkloads) {
		for _, l := range featureColumns {
			if text := l.cell([]Sample{s}); text != "" {
				figures = append(figures, l.name+": "+text)
			}
		}
	}
	for _, m := range matrices {
		for _, l := range m.lines {
			if text := l.cell([]Sample{s}); m.name == s.Workload && text != "" {
				figures = append(figures, l.name+": "+text)
			}
		}
	}
	return strings.Join(figures, "; ")
}

// printTableLater prints a workload's table at the end of the benchmark, unless an outer one will.
func printTableLater(b *testing.B, workloadName string) {
	b.Helper()
	if !unprinted[workloadName] {
		unprinted[workloadName] = true
		b.Cleanup(func() { printTable(b, workloadName) })
	}
}

// printTable prints a workload's table as it would appear in docs/development/benchmarks.md.
func printTable(b *testing.B, workloadName string) {
	b.Helper()
	delete(unprinted, workloadName)
	samples, err := readSamples(*results)
	if err != nil {
		b.Error(err)
	}
	fmt.Fprintf(os.Stderr, "\n%s\n%s\n", workloadName, tables(samples)[workloadName])
}

// machine describes the hardware, the date and the Kafka version.
func machine() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	model := "unknown processor"
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); m != nil {
		model = string(m[1])
	}
	memory := 0
	info, _ = os.ReadFile("/proc/meminfo")
	_, _ = fmt.Sscanf(string(info), "MemTotal: %d kB", &memory)
	text := fmt.Sprintf("%d cores, %s, %d GiB, %s", runtime.NumCPU(), model, memory>>20, time.Now().Format(time.DateOnly))
	if m := regexp.MustCompile(`kafka-([0-9.]+)`).FindStringSubmatch(os.Getenv("OUTBOXD_TEST_KAFKA_LIBS")); m != nil {
		text += ", Kafka " + m[1]
	}
	return text
}
