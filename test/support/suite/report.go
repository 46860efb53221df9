package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// event is a line of go test -json.
type event struct {
	Action      string
	Package     string
	Test        string
	Output      string
	OutputType  string // "error" or "error-continue" for the message of a failed check
	Elapsed     float64
	ImportPath  string // instead of Package, in the compiler's output
	FailedBuild string // the ImportPath that did not compile
}

// report follows the events of one suite.
type report struct {
	result
	suite    suite
	out      io.Writer
	packages map[string]*packageState
	compiler map[string]string // output by ImportPath
}

type packageState struct {
	counts
	output   map[string]*testOutput // of each unfinished test, and of the package itself under ""
	started  []string
	ended    int
	failures []string
	cpu      string // as harness.Main printed it, or empty
}

type testOutput struct {
	all          strings.Builder
	failedChecks strings.Builder
}

func newReport(s suite, out io.Writer) *report {
	return &report{suite: s, out: out, packages: map[string]*packageState{}, compiler: map[string]string{}}
}

func (r *report) read(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		var e event
		if json.Unmarshal(line, &e) != nil {
			fmt.Fprintf(r.out, "%s", line)
			continue
		}
		r.handle(e)
	}
}

func (r *report) handle(e event) {
	if e.Package == "" {
		r.compiler[e.ImportPath] += e.Output
		return
	}
	p := r.packages[e.Package]
	if p == nil {
		p = &packageState{output: map[string]*testOutput{}}
		r.packages[e.Package] = p
	}
	switch e.Action {
	case "run":
		p.started = append(p.started, e.Test)
	case "output":
		if strings.HasPrefix(e.Output, "NOTE: ") { // what a test wants known even if it passes
			fmt.Fprint(r.out, e.Output)
		}
		if cpu, ok := strings.CutPrefix(e.Output, "CPU time: "); ok {
			p.cpu = ", CPU " + strings.TrimSpace(cpu)
			return
		}
		p.write(e)
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(p, e)
		} else {
			r.endTest(p, e)
		}
	}
}

func (p *packageState) write(e event) {
	if strings.HasPrefix(e.Output, "=== ") { // RUN, PAUSE and CONT
		return
	}
	output := p.output[e.Test]
	if output == nil {
		output = &testOutput{}
		p.output[e.Test] = output
	}
	output.all.WriteString(e.Output)
	if e.OutputType == "error" || e.OutputType == "error-continue" {
		output.failedChecks.WriteString(e.Output)
	}
}

// take returns a test's output and forgets it.
func (p *packageState) take(test string) (all, failedChecks string) {
	output := p.output[test]
	if output == nil {
		return "", ""
	}
	delete(p.output, test)
	return output.all.String(), output.failedChecks.String()
}

func (r *report) endTest(p *packageState, e event) {
	p.ended++
	output, failedChecks := p.take(e.Test)
	switch e.Action {
	case "pass":
		p.Passed++
	case "skip":
		p.Skipped++
	case "fail":
		isSubtest := func(name string) bool { return strings.HasPrefix(name, e.Test+"/") }
		subtestFailed := slices.ContainsFunc(p.failures, isSubtest)
		hasMessages := strings.Count(output, "\n") > 1 // besides the line "--- FAIL"
		if subtestFailed && !hasMessages {
			return
		}
		p.failures = append(p.failures, e.Test)
		r.fail(shortName(e.Package)+" "+e.Test, output, failedChecks, r.suite.rerun([]string{e.Package}, e.Test))
	}
}

func (r *report) endPackage(p *packageState, e event) {
	if e.Action == "skip" { // no test files
		return
	}
	status := "ok"
	if e.Action == "fail" {
		status = "FAIL"
	}
	explained := len(p.failures) > 0 && p.ended == len(p.started)
	if e.Action == "fail" && !explained {
		// It did not compile, timed out, crashed or leaked a goroutine. Go attributes a crash to any running test.
		output := r.compiler[e.FailedBuild]
		for _, test := range slices.Backward(slices.Sorted(maps.Keys(p.output))) {
			all, _ := p.take(test)
			output += all
		}
		r.fail(shortName(e.Package), output, "", r.suite.rerun([]string{e.Package}, ""))
	}
	r.Passed += p.Passed
	r.Skipped += p.Skipped
	fmt.Fprintf(r.out, "%-4s %-12s %-52s %4d passed %6.1f s%s\n",
		status, r.suite.name, shortName(e.Package), p.Passed, e.Elapsed, p.cpu)
}

// ran reports whether a test, or one of its subtests, has started.
func (r *report) ran(test string) bool {
	for _, p := range r.packages {
		if slices.ContainsFunc(p.started, func(name string) bool { return strings.HasPrefix(name+"/", test+"/") }) {
			return true
		}
	}
	return false
}

// fail records a failure and names it at once, so that nobody has to wait for the other tests. The summary shows the
// failed checks if there are any, because a long test logs much before them.
func (r *report) fail(name, output, failedChecks, rerun string) {
	log := filepath.Join(r.suite.results, fmt.Sprintf("%s-failure-%d.log", r.suite.name, len(r.Failures)+1))
	r.Failures = append(r.Failures, failure{Name: name, Messages: firstMessages(cmp.Or(failedChecks, output)), Log: log, Rerun: rerun})
	fmt.Fprintf(r.out, "FAIL %-12s %s; see %s\n", r.suite.name, name, log)
	err := os.WriteFile(log, []byte(output), 0o644)
	if err != nil || os.Getenv("CI") != "" { // a CI system may keep only what is printed
		fmt.Fprintln(r.out, output)
	}
}

func shortName(importPath string) string {
	return strings.TrimPrefix(importPath, "github.com/outboxd/outboxd/")
}
