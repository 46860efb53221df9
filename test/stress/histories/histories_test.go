// Package histories runs seeded histories of an application and its operator against the real binary, and checks that
// outboxd vouches only for what it delivered. See docs/development/histories.md.
//
// A seed selects a world and a list of steps. One goroutine plays the steps on a database server that it has to itself,
// and keeps a model of what was committed and what the operator decided. The checks compare that model with what Kafka
// received. Nothing here imports the product or reads its checkpoint.
package histories

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

var (
	seedFlag      = flag.Uint64("seed", 0, "the first seed (default: random)")
	historiesFlag = flag.Int("histories", 12, "the number of consecutive seeds")
	databaseFlag  = flag.String("database", "postgres,mysql,mariadb", "play only the seeds whose world has one of these databases")
	matchFlag     = flag.String("match", "", "play only the seeds whose world and kinds of steps match this regular expression")
	serversFlag   = flag.Int("servers", 3, "servers of each database; each plays one history at a time")
	shrinkFlag    = flag.Int("shrink", 20, "the most reruns that shorten the first history with each kind of violation; 0 turns this off")
	strictFlag    = flag.Bool("strict", false, "fail on every violation, and not only on those of the hard rule")
	ignoreFlag    = flag.String("ignore", "", "a regular expression for kinds of violations that are not reported; it does not apply to the hard rule")
	verboseFlag   = flag.Bool("transcript", false, "print every history's commands and their output")
	operatorFlag  = flag.String("operator", "present", "present, or none for OUTBOXD_ON_LOST_POSITION=recover")
	logsFlag      = flag.String("logs", "../../../bin/histories", "the directory for the transcripts of histories with violations")
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestHistories(t *testing.T) {
	if *operatorFlag != "present" && *operatorFlag != "none" {
		t.Fatalf("-operator %s: want present or none", *operatorFlag)
	}
	first := *seedFlag
	if first == 0 {
		first = 1 + rand.Uint64N(1_000_000_000)
	}
	fmt.Printf("seeds %d to %d with %s\n", first, first+uint64(*historiesFlag)-1, binaryPath(t))
	queues := make(map[database]chan uint64)
	for name := range strings.SplitSeq(*databaseFlag, ",") {
		if services[database(name)] == "" {
			t.Fatalf("-database %s: want postgres, mysql or mariadb", name)
		}
		queues[database(name)] = make(chan uint64, *historiesFlag)
	}
	match := regexp.MustCompile(*matchFlag)
	for seed := first; seed < first+uint64(*historiesFlag); seed++ {
		w, steps := generate(seed)
		if queue := queues[w.database]; queue != nil && match.MatchString(describeHistory(w, steps)) {
			queue <- seed
		}
	}

	totals := newSummary()
	var workers sync.WaitGroup
	for db, queue := range queues {
		close(queue)
		for range min(*serversFlag, len(queue)) {
			workers.Go(func() {
				t.Run(string(db), func(t *testing.T) {
					s := newServer(t, db)
					for seed := range queue {
						playSeed(t, s, seed, totals)
					}
				})
			})
		}
	}
	workers.Wait()
	totals.report(t)
}

// playSeed plays one history and reports its violations.
func playSeed(t *testing.T, s *server, seed uint64, totals *summary) {
	w, steps := generate(seed)
	h := play(t, s, w, steps)
	newKinds := totals.add(seed, h)
	if *verboseFlag {
		fmt.Printf("seed %d: %s\n%s\n", seed, w, h.transcript.String())
	}
	if len(h.violations) == 0 {
		return
	}
	var report strings.Builder
	if h.failsRun() {
		t.Fail()
		report.WriteString("FAILED ")
	}
	fmt.Fprintf(&report, "seed %d: %s\n", seed, w)
	for _, v := range h.violations {
		fmt.Fprintf(&report, "  %s: %s\n", v.kind, v.detail)
	}
	fmt.Fprintf(&report, "  transcript: %s\n", saveTranscript(t, fmt.Sprint(seed), h))
	if len(newKinds) > 0 && *shrinkFlag > 0 {
		kind := newKinds[max(0, slices.IndexFunc(newKinds, violationKind.isHard))]
		short := shrink(h, steps, kind, func(steps []step) *history { return play(t, s, w, steps) })
		fmt.Fprintf(&report, "  shortened history for %s (%s):\n", kind, saveTranscript(t, fmt.Sprint(seed, "-short"), short))
		for _, line := range short.outline {
			fmt.Fprintf(&report, "    %s\n", line)
		}
	}
	fmt.Print(report.String())
}

func saveTranscript(t *testing.T, name string, h *history) string {
	path, err := filepath.Abs(filepath.Join(*logsFlag, name+".log"))
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o755)
	}
	if err == nil {
		err = os.WriteFile(path, []byte(h.world.String()+"\n"+h.transcript.String()), 0o644)
	}
	if err != nil {
		t.Error(err)
	}
	return path
}

var ignoredKinds = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^(" + *ignoreFlag + ")$") })
