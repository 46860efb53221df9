package harness

import (
	"fmt"
	"hash/fnv"
	"os"
	"sync"
	"testing"
)

// seedsUsed counts the seeds that each running test has drawn.
var seedsUsed = struct {
	sync.Mutex
	byTest map[string]int
}{byTest: map[string]int{}}

// Seeds returns a function that yields the seeds of a test's loads. They differ from each other, and are the same in
// every run. OUTBOXD_TEST_SEED selects others.
func Seeds(t testing.TB) func() uint64 {
	t.Cleanup(func() {
		seedsUsed.Lock()
		defer seedsUsed.Unlock()
		delete(seedsUsed.byTest, t.Name())
	})
	return func() uint64 {
		seedsUsed.Lock()
		defer seedsUsed.Unlock()
		seedsUsed.byTest[t.Name()]++
		hash := fnv.New64a()
		fmt.Fprintln(hash, os.Getenv("OUTBOXD_TEST_SEED"), t.Name(), seedsUsed.byTest[t.Name()])
		return hash.Sum64()
	}
}
