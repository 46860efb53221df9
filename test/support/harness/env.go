package harness

import (
	"crypto/rand"
	"encoding/hex"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// scoped holds values that apply to one test and its subtests.
type scoped[V any] struct {
	mu     sync.Mutex
	byTest map[string]map[string]V
}

func (s *scoped[V]) set(t testing.TB, key string, value V) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byTest == nil {
		s.byTest = make(map[string]map[string]V)
	}
	if s.byTest[t.Name()] == nil {
		s.byTest[t.Name()] = make(map[string]V)
	}
	s.byTest[t.Name()][key] = value
	t.Cleanup(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.byTest[t.Name()], key)
	})
}

// all returns what was set for t and its parents. The innermost value wins.
func (s *scoped[V]) all(t testing.TB) map[string]V {
	s.mu.Lock()
	defer s.mu.Unlock()
	values := make(map[string]V)
	path := strings.Split(t.Name(), "/")
	for i := range path {
		maps.Copy(values, s.byTest[strings.Join(path[:i+1], "/")])
	}
	return values
}

var variables scoped[string]

// Setenv is t.Setenv for parallel tests: it sets a variable for RequireEnv and Ctl in t and its subtests.
func Setenv(t testing.TB, name, value string) { variables.set(t, name, value) }

// RequireEnv returns a variable of the test's environment. It stops the test if the variable is not set.
func RequireEnv(t testing.TB, name string) string {
	t.Helper()
	v, ok := variables.all(t)[name]
	if !ok {
		v = os.Getenv(name)
	}
	if v == "" {
		t.Fatalf("%s is not set: run the test under `test/support/services/ctl with`, as `make test` does", name)
	}
	return v
}

// variable returns the name of the variable that holds a service's address.
func variable(service string) string {
	return "OUTBOXD_TEST_" + strings.ToUpper(strings.ReplaceAll(service, "-", "_"))
}

// AtLeast reports whether the service's release series is version ("17", "8.4") or later.
func AtLeast(t testing.TB, service, version string) bool {
	t.Helper()
	product, _, _ := strings.Cut(service, "-")
	actual := RequireEnv(t, variable(product)+"_VERSION")
	return slices.Compare(versionNumbers(t, actual), versionNumbers(t, version)) >= 0
}

// RequireVersion skips the test if the service is older than version.
func RequireVersion(t testing.TB, service, version string) {
	t.Helper()
	if !AtLeast(t, service, version) {
		t.Skipf("requires %s %s or later", service, version)
	}
}

func versionNumbers(t testing.TB, version string) (numbers []int) {
	t.Helper()
	for part := range strings.SplitSeq(version, ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			t.Fatalf("version %q: %v", version, err)
		}
		numbers = append(numbers, n)
	}
	return numbers
}

// Long reports whether tests should use full repetition counts and real durations. Nothing sets it on a schedule,
// so it must not add cases; see ExtraCases.
func Long() bool { return os.Getenv("OUTBOXD_TEST_LONG") != "" }

// Repetitions returns long if Long reports true, and short otherwise.
func Repetitions(short, long int) int {
	if Long() {
		return long
	}
	return short
}

// Unique returns prefix with a random suffix.
func Unique(prefix string) string {
	b := make([]byte, 4)
	_, _ = rand.Read(b)
	return prefix + hex.EncodeToString(b)
}
