package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// result is what a suite leaves for the summary, in NAME.result.
type result struct {
	counts
	CPU      time.Duration // of go test and the processes below it
	Failures []failure
}

type counts struct{ Passed, Skipped int }

type failure struct {
	Name     string
	Messages []string
	Log      string // the file with the whole output
	Rerun    string
}

// save writes the result, and returns errFailed if it has failures.
func (r *report) save() error {
	data, err := json.Marshal(r.result)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(r.suite.results, r.suite.name+".result"), data, 0o644); err != nil {
		return err
	}
	if len(r.Failures) > 0 {
		return errFailed
	}
	return nil
}

// firstMessages returns the start of a failed test's output, without the logs of its processes.
func firstMessages(output string) (messages []string) {
	const maxLines, maxLength = 20, 400
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		if len(messages) == maxLines || strings.Contains(line, ": log of process ") {
			break
		}
		isZapLog := strings.HasPrefix(line, "logger.go:")
		isHeading := strings.HasPrefix(line, "--- FAIL")
		isNoise := isZapLog || isHeading
		if line == "" || isNoise {
			continue
		}
		messages = append(messages, fmt.Sprintf("%.*s", maxLength, line))
	}
	return messages
}

// summarize prints the CPU times and the totals of the suites in dir, and then each failure.
func summarize(dir string, out io.Writer) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var total result
	cpu := map[string]time.Duration{}
	for _, entry := range entries {
		suite, isResult := strings.CutSuffix(entry.Name(), ".result")
		if !isResult {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return err
		}
		var r result
		if err := json.Unmarshal(data, &r); err != nil {
			return fmt.Errorf("%s: %w", entry.Name(), err)
		}
		total.Passed += r.Passed
		total.Skipped += r.Skipped
		total.Failures = append(total.Failures, r.Failures...)
		cpu[suite] = r.CPU
	}
	if err := printCPU(dir, cpu, out); err != nil {
		return err
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", total.Passed, len(total.Failures), total.Skipped)
	for _, f := range total.Failures {
		fmt.Fprintf(out, "\nFAIL %s\n", f.Name)
		for _, message := range f.Messages {
			fmt.Fprintf(out, "    %s\n", message)
		}
		fmt.Fprintf(out, "  output: %s\n  rerun:  %s\n", f.Log, f.Rerun)
	}
	if len(total.Failures) > 0 {
		return errFailed
	}
	return nil
}
