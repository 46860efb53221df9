package main

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

// enterModule changes to a new module with one test file for each package.
func enterModule(t *testing.T, packages map[string]string) {
	t.Helper()
	files := fstest.MapFS{"go.mod": {Data: []byte("module example\n")}}
	for name, text := range packages {
		files[name+"/a_test.go"] = &fstest.MapFile{Data: []byte("package " + name + "\nimport \"testing\"\n" + text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	for _, name := range []string{"CI", "OUTBOXD_TEST_SERVICES", "OUTBOXD_TEST_SETTINGS"} {
		t.Setenv(name, "")
	}
}

// runSuite returns what a suite and then the summary print, and whether both succeeded.
func runSuite(t *testing.T, args ...string) (output string, ok bool) {
	t.Helper()
	var out strings.Builder
	results := t.TempDir()
	suiteErr := run(append([]string{"-results", results, "-name", "s", "-module", "."}, args...), &out)
	summaryErr := run([]string{"-results", results, "-summary"}, &out)
	if !errors.Is(suiteErr, summaryErr) {
		t.Fatalf("the suite returned %v, and the summary %v", suiteErr, summaryErr)
	}
	return out.String(), suiteErr == nil
}

func failedTests(output string) string {
	var names []string
	for _, match := range regexp.MustCompile(`(?m)^FAIL (example/.*)$`).FindAllStringSubmatch(output, -1) {
		names = append(names, match[1])
	}
	return strings.Join(names, ", ")
}

func TestSelectionsCoverEveryTestOnce(t *testing.T) {
	enterModule(t, map[string]string{
		"a": `// A comment.
//
//test:tier race core
func TestA(t *testing.T) { t.Fail() }
//test:tier race
func TestAB(t *testing.T) { t.Fail() }
//test:tier core=mysql
func TestC(t *testing.T) {
	for _, name := range []string{"mysql/file", "mysql-nogtid/file"} {
		t.Run(name, func(t *testing.T) { t.Fail() })
	}
}`,
		"namesake": "func TestA(t *testing.T) { t.Fail() }",
	})
	for mode, want := range map[string]string{
		"-with":    "example/a TestA, example/a TestC/mysql/file, example/namesake TestA",
		"-without": "example/a TestAB, example/a TestC/mysql-nogtid/file",
	} {
		output, _ := runSuite(t, mode, "core,nightly", "./...", "-p", "1")
		if got := failedTests(output); got != want {
			t.Errorf("%s ran %s, want %s", mode, got, want)
		}
	}
}

func TestExtraCasesNeedNoLabel(t *testing.T) {
	enterModule(t, map[string]string{"a": `
var harness struct{ ExtraCases, SelectCases func() }
type rotation struct{}
func (rotation) turn() { _ = harness.SelectCases }
var table = []func(){rotation{}.turn}
func helper() { _ = table }
func TestDirect(t *testing.T) { _ = harness.ExtraCases; t.Fail() }
func TestIndirect(t *testing.T) { helper(); t.Fail() }
func TestUsual(t *testing.T) { t.Fail() }`})
	output, _ := runSuite(t, "-with", "extra", "./a")
	if got, want := failedTests(output), "example/a TestDirect, example/a TestIndirect"; got != want {
		t.Errorf("ran %s, want %s", got, want)
	}
}

func TestExtraCasesOutsideTestFilesAreRefused(t *testing.T) {
	enterModule(t, map[string]string{"a": ""})
	if err := os.WriteFile("a/shared.go", []byte("package a\nvar All = harness.ExtraCases()"), 0o644); err != nil {
		t.Fatal(err)
	}
	if output, ok := runSuite(t, "-with", "extra", "./a"); ok || !strings.Contains(output, "call ExtraCases in a _test.go file") {
		t.Errorf("got\n%s", output)
	}
}

func TestMistakesAreFailures(t *testing.T) {
	for text, want := range map[string]string{
		"//test:tier slow\nfunc TestA()":                       `unknown label "slow"`,
		"// test:tier core\nfunc TestA()":                      "directly above a test",
		"//test:tier core\n\nfunc TestA()":                     "directly above a test",
		"//test:tier core\nfunc helper()":                      "directly above a test",
		"func init() { all = harness.ExtraCases() }":           "select cases in a test instead of init",
		"//test:tier race\nfunc TestA()":                       "no test in ./a has the label core",
		"//test:tier core=mysql\nfunc TestA(*testing.T) {}":    "TestA/mysql is named in a //test:tier directive, but did not run",
		"//test:tier core\nfunc TestA(*testing.T) { missing }": "undefined: missing",
	} {
		enterModule(t, map[string]string{"a": text})
		if output, ok := runSuite(t, "-with", "core", "./a"); ok || !strings.Contains(output, want) {
			t.Errorf("%q: want a failure with %q, got\n%s", text, want, output)
		}
	}
}

func TestSuccessIsALinePerPackage(t *testing.T) {
	enterModule(t, map[string]string{"a": `
func TestA(t *testing.T) { t.Log("noise") }
func TestB(t *testing.T) { t.Skip() }`})
	output, ok := runSuite(t, "./a")
	if want := regexp.MustCompile(`^ok +s +example/a +1 passed .*\nCPU seconds.*\ns .*\nall .*\n1 passed, 0 failed, 1 skipped\n$`); !ok || !want.MatchString(output) {
		t.Errorf("got\n%s", output)
	}
}

func TestLastLineRerunsOnlyTheFailedTest(t *testing.T) {
	enterModule(t, map[string]string{"a": `
func TestA(t *testing.T) {
	t.Run("it's (a|b)+", func(t *testing.T) {
		for step := 1; step <= 100; step++ {
			t.Log("step", step, "went well")
		}
		t.Error("the cause\non two lines")
	})
	t.Run("other", func(t *testing.T) {})
}`})
	output, _ := runSuite(t, "./a")
	_, summary, _ := strings.Cut(output, "1 passed, 1 failed, 0 skipped\n")
	if !strings.Contains(summary, "the cause\n    on two lines") {
		t.Errorf("the summary lacks the test's message:\n%s", output)
	}
	_, command, _ := strings.Cut(summary, "rerun:")
	again, _ := exec.Command("bash", "-c", strings.TrimSpace(command)+" -v").CombinedOutput()
	if !strings.Contains(string(again), "the cause") || strings.Contains(string(again), "other") {
		t.Errorf("%s printed\n%s", command, again)
	}
}

func TestCrashIsAFailure(t *testing.T) {
	const crash = `func TestB(*testing.T) { go panic("the cause"); select {} }`
	for _, text := range []string{crash, "func TestA(t *testing.T) { t.Fail() }\n" + crash} {
		enterModule(t, map[string]string{"a": text})
		if output, ok := runSuite(t, "./a"); ok || !strings.Contains(output, "panic: the cause") {
			t.Errorf("got\n%s", output)
		}
	}
}

func TestSummaryHasTheCPUTimeOfSuitesAndServers(t *testing.T) {
	enterModule(t, map[string]string{"a": `import "os"
func TestA(t *testing.T) {
	if err := os.WriteFile(os.Getenv("OUTBOXD_TEST_CPU"), []byte("kafka 7000000ms\nmysql 2000000ms\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}`})
	results := t.TempDir()
	if err := os.WriteFile(serversFile(results, sharedServers), []byte("postgres 5000ms\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	suiteErr := run([]string{"-results", results, "-name", "s", "-module", ".", "./a"}, &out)
	if err := errors.Join(suiteErr, run([]string{"-results", results, "-summary"}, &out)); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	want := regexp.MustCompile(`\ns +9\d{3} +\d+ +9000 +2\nshared postgres +5 +0 +5 +1\nall +9\d{3} +\d+ +9005 +3\n`)
	if !want.MatchString(out.String()) {
		t.Errorf("got\n%s", &out)
	}
}
