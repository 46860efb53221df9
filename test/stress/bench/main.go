// Bench compares outboxd with Debezium and with raw readers of the same log.
//
// The benchmarks in this package append one sample per run to a results file. This command
// updates the tables and the chart of docs/development/performance.md from that file. "make bench" does both.
//
//	go test -run - -bench PostgresBacklog -benchtime 1x ./stress/bench   # one workload
//	go run ./stress/bench ../bin/bench.jsonl ../docs/development
package main

import (
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: bench RESULTS DIR    update performance.md and performance.svg in DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func write(results, dir string) error {
	samples, err := readSamples(results)
	if err != nil {
		return fmt.Errorf("read results: %w", err)
	}
	if len(samples) == 0 {
		return fmt.Errorf("%s holds no results: run make bench", results)
	}
	file := filepath.Join(dir, "performance.md")
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	page, err := updatePage(string(old), samples)
	if err != nil {
		return fmt.Errorf("update %s: %w", file, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "performance.svg"), []byte(chart(page)), 0o644); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(page), 0o644)
}
