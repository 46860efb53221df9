// Command suite runs go test for test/run. It selects tests by their labels, prints a line per package, and keeps the
// results for a summary. That has the CPU time of each suite, and ends with each failed test and the command that reruns it.
//
//	suite -results DIR -name NAME [-module DIR] [-with LABELS | -without LABELS] PACKAGE... [GO TEST FLAG...]
//	suite -results DIR -summary
//
// test/README.md explains the labels.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

var errFailed = errors.New("tests failed")

func main() {
	err := run(os.Args[1:], os.Stdout)
	if err == nil {
		return
	}
	if !errors.Is(err, errFailed) {
		fmt.Fprintln(os.Stderr, "suite:", err)
	}
	os.Exit(1)
}

// suite is one call of go test.
type suite struct {
	name     string
	results  string // the directory of all suites' results
	module   string
	with     string // labels
	without  string
	packages []string
	flags    []string // for go test
}

func run(args []string, out io.Writer) error {
	var s suite
	options := flag.NewFlagSet("suite", flag.ContinueOnError)
	options.StringVar(&s.results, "results", "", "directory of the results")
	options.StringVar(&s.name, "name", "", "name of the suite")
	options.StringVar(&s.module, "module", "test", "directory of the module")
	options.StringVar(&s.with, "with", "", "run only the tests that have one of these labels")
	options.StringVar(&s.without, "without", "", "run only the tests that have none of these labels")
	summary := options.Bool("summary", false, "print the results of all suites")
	if err := options.Parse(args); err != nil {
		return err
	}
	if *summary {
		return summarize(s.results, out)
	}
	s.packages = options.Args()
	if i := slices.IndexFunc(s.packages, func(arg string) bool { return strings.HasPrefix(arg, "-") }); i >= 0 {
		s.flags = s.packages[i:]
		s.packages = s.packages[:i]
	}

	r := newReport(s, out)
	if err := s.test(r); err != nil {
		r.fail(s.name, err.Error(), "", s.rerun(s.packages, ""))
	}
	return r.save()
}

// test runs go test and passes its events to r. It returns an error only for a failure that no event explains.
func (s suite) test(r *report) error {
	selection, expected, err := s.selection()
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(s.results, s.name+".json"))
	if err != nil {
		return err
	}
	defer log.Close()

	// make lint runs go vet.
	goTest := []string{"-C", s.module, "test", "-json", "-count=1", "-vet=off"}
	cmd := exec.Command("go", slices.Concat(goTest, selection, s.flags)...)
	servers, err := filepath.Abs(serversFile(s.results, s.name))
	if err != nil {
		return err
	}
	cmd.Env = append(os.Environ(), s.cgo(), "OUTBOXD_TEST_CPU="+servers)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := r.read(io.TeeReader(events, log))
	exitErr := cmd.Wait()
	r.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	if len(r.Failures) > 0 {
		return nil
	}
	if err := errors.Join(readErr, exitErr); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	// A test passes if -run matches none of its subtests, so a misspelled label would go unnoticed.
	for _, name := range expected {
		if !r.ran(name) {
			return fmt.Errorf("%s is named in a //test:tier directive, but did not run", name)
		}
	}
	return nil
}

// selection returns the arguments of go test that select the suite's tests, and the tests that must run.
func (s suite) selection() (arguments, expected []string, err error) {
	arguments = []string{"-timeout", s.timeout()}
	switch {
	case s.with != "":
		found, err := findLabelled(s.module, s.packages, s.with)
		return slices.Concat(arguments, []string{"-run", found.pattern()}, found.dirs), found.names, err
	case s.without != "":
		found, err := findLabelled(s.module, s.packages, s.without)
		return slices.Concat(arguments, []string{"-skip", found.pattern()}, s.packages), nil, err
	}
	return append(arguments, s.packages...), nil, nil
}

func (suite) timeout() string {
	if timeout := os.Getenv("OUTBOXD_TEST_TIMEOUT"); timeout != "" {
		return timeout
	}
	return "60m"
}

// cgo returns the setting that only the race detector needs. Without it, tests share their compiled packages with
// make build.
func (s suite) cgo() string {
	if slices.Contains(s.flags, "-race") {
		return "CGO_ENABLED=1"
	}
	return "CGO_ENABLED=0"
}

// rerun returns a command, for the repository's root, that starts the suite's servers and runs one test or, if test is
// empty, the packages.
func (s suite) rerun(packages []string, test string) string {
	// With these two settings, nothing is compiled again.
	words := []string{s.cgo(), "GOFLAGS=-trimpath"}
	words = append(words, strings.Fields(os.Getenv("OUTBOXD_TEST_SETTINGS"))...)
	for _, name := range []string{"OUTBOXD_TEST_EXTRA", "OUTBOXD_TEST_LONG", "OUTBOXD_TEST_SEED", "OUTBOXD_TEST_PORT_OFFSET"} {
		if value := os.Getenv(name); value != "" && value != "0" {
			words = append(words, name+"="+cmdline.ShellWord(value))
		}
	}
	if compiler := os.Getenv("CC"); compiler != "" && slices.Contains(s.flags, "-race") {
		words = append(words, "CC="+cmdline.ShellWord(compiler))
	}
	// The tests of the root module need no servers, even if they run beside others that do.
	if services := os.Getenv("OUTBOXD_TEST_SERVICES"); services != "" && s.module != "." {
		words = append(words, "test/support/services/ctl with", services, "--")
	}
	arguments := slices.Concat([]string{"go", "-C", s.module, "test", "-count=1"}, packages)
	if test != "" {
		arguments = append(arguments, "-run", exactly(test))
	}
	for _, argument := range append(arguments, s.flags...) {
		words = append(words, cmdline.ShellWord(argument))
	}
	return strings.Join(words, " ")
}
