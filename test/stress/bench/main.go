// Bench compares outboxd with Debezium and with raw readers of the same log, and measures its features and pauses.
//
// The benchmarks in this package append one sample per run to a results file. This command
// updates the tables and the chart of the manual and the README from that file. "make bench" does both.
//
//	go test -run - -bench PostgresBacklog -benchtime 1x ./stress/bench   # one workload
//	go run ./stress/bench ../bin/bench.jsonl ..
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: bench RESULTS ROOT    update the figures of the repository at ROOT")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// The files with figures, relative to the repository.
const (
	resultsPage = "docs/development/benchmarks.md"
	summaryPage = "docs/operate/performance.md"
	chartFile   = "docs/operate/performance.svg"
	readmePage  = "README.md"
)

func write(results, root string) error {
	samples, err := readSamples(results)
	if err != nil {
		return fmt.Errorf("read results: %w", err)
	}
	if len(samples) == 0 {
		return fmt.Errorf("%s holds no results: run make bench", results)
	}
	var page string
	err = rewrite(filepath.Join(root, resultsPage), func(old string) (string, error) {
		page, err = updatePage(old, samples)
		return page, err
	})
	if err != nil {
		return err
	}
	return errors.Join(
		rewriteSection(filepath.Join(root, summaryPage), "summary", summary(page)),
		rewriteSection(filepath.Join(root, summaryPage), "features", featureSummary(page)),
		rewriteSection(filepath.Join(root, resultsPage), "pauses", pauseSummary(page)),
		rewriteSection(filepath.Join(root, readmePage), "readme", readmeTable(page)),
		os.WriteFile(filepath.Join(root, chartFile), []byte(chart(page)), 0o644),
	)
}

func rewriteSection(file, name, text string) error {
	return rewrite(file, func(old string) (string, error) { return replaceSection(old, name, text) })
}

func rewrite(file string, update func(old string) (string, error)) error {
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text, err := update(string(old))
	if err != nil {
		return fmt.Errorf("update %s: %w", file, err)
	}
	return os.WriteFile(file, []byte(text), 0o644)
}
