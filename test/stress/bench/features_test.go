package main

import (
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// feature is a sub-benchmark of BenchmarkFeatures.
type feature struct {
	name    string
	measure func(*featureRun, *testing.B)
}

// features is in the order that lets most of them share an outbox. The commands need the plain stream's instance, and
// the formats end it. Purging empties the outbox, so the later features have other tables.
var features = slices.Concat(
	[]feature{
		{"verify-id", (*featureRun).verifyID},
		{"replay-aggregate", (*featureRun).replayAggregate},
		{"verify-all", (*featureRun).verifyAll},
		{"replay-all", (*featureRun).replayAll},
		{"dry-run", (*featureRun).purgeDryRun},
		{"commands", (*featureRun).shortCommands},
	},
	formatFeatures(),
	[]feature{
		{"exactly-once", (*featureRun).exactlyOnce},
		{"snapshot", (*featureRun).snapshot},
		{"dev", (*featureRun).dev},
		{"setup", (*featureRun).setup},
		{"park-topic", (*featureRun).parkTopic},
		{"marking", (*featureRun).marking},
		{"purge", (*featureRun).purge},
		{"continuous", (*featureRun).continuousPurging},
		{"park-aggregates", (*featureRun).parkAggregates},
		{"rejections", (*featureRun).rejections},
		{"rejections-memory", (*featureRun).entryMemory},
		{"recover", (*featureRun).recover},
		{"latency", (*featureRun).latency},
	},
)

// BenchmarkFeatures times every feature with 20,000 orders and with 200,000. Its sub-benchmarks are named
// DATABASE/SIZE/FEATURE. The plain stream is always measured, because all others are compared with it.
func BenchmarkFeatures(b *testing.B) {
	warmBroker(b)
	type build struct{ program, binary string }
	all := []build{{byOutboxd, ""}}
	if *baselinePath != "" {
		all = append(all, build{byBaseline, *baselinePath})
	}
	for _, d := range featureDatabases {
		b.Run(d.service, func(b *testing.B) {
			printTableLater(b, d.workload())
			for round := range *rounds {
				for _, bd := range all {
					small := &featureRun{database: d, program: bd.program, binary: bd.binary, round: round, n: *events / 25}
					large := *small
					large.n, large.small = 10*small.n, small
					b.Run("small", small.run)
					b.Run("large", large.run)
				}
			}
		})
	}
}

// featureRun is one round of all features for a database, a build and a size.
type featureRun struct {
	database featureDatabase
	program  string
	binary   string // empty for the binary under test
	round    int
	n        int         // events
	small    *featureRun // the run with a tenth of the events; nil in that run

	shared   *orders
	first    *delivery         // the plain stream of shared
	measured map[string]Sample // by case

	// Filling a table takes longer than most features, so these are made on first use and passed on.
	maintained func() *delivery // of shared, for marking and then purging
	spare      func() *orders   // without a connector, for dev and then the floors of marking and purging
	recovered  *delivery        // for the latency; nil if recover has not run
	owner      *testing.B       // they end with this benchmark
}

func (r *featureRun) run(b *testing.B) {
	r.owner, r.measured = b, make(map[string]Sample)
	r.maintained = sync.OnceValue(func() *delivery {
		r.first.stop(b)
		return r.shared.deliver(b)
	})
	r.spare = sync.OnceValue(func() *orders {
		o := r.newUsualOrders(b)
		o.commit(b, r.n)
		return o
	})
	r.plainStream(b)
	for _, f := range features {
		b.Run(f.name, func(b *testing.B) { f.measure(r, b) })
	}
}

// record adds the comparisons that every feature has, and saves the sample.
func (r *featureRun) record(b *testing.B, name string, s Sample) {
	b.Helper()
	r.measured[name] = s
	s.Workload, s.Case, s.Program, s.Server = r.database.workload(), name, r.program, r.shared.server
	s.StreamCPU = cpuPerEvent(r.measured[plainStream])
	if r.small == nil {
		s.Case += aTenth
	} else if small := r.small.measured[name]; !small.Over {
		s.SmallCPU = small.CPU
	}
	record(b, r.round, s)
}

// reference returns another feature's sample, and measures it first if the command line has left it out. The sample is
// empty if it was cut off.
func (r *featureRun) reference(b *testing.B, name string, measure func(*testing.B)) Sample {
	b.Helper()
	if _, ok := r.measured[name]; !ok {
		measure(b)
	}
	if r.measured[name].Over {
		return Sample{}
	}
	return r.measured[name]
}

// timeProcess starts a process, and measures it until done. The process keeps running, unless the time was over.
func timeProcess(b *testing.B, c harness.Command, done func(*harness.Process) bool) (*harness.Process, Sample) {
	b.Helper()
	runtime.GC() // or it would collect the last read-back during this run
	began := time.Now()
	p := harness.Start(b, c)
	return p, watch(b, p, began, func() bool { return done(p) })
}

// watch measures a process until done, or kills it when the time is over. The sample has all of its CPU time.
func watch(b *testing.B, p *harness.Process, began time.Time, done func() bool) (s Sample) {
	b.Helper()
	for {
		// Peak memory cannot be read after the exit, and that of rusage would include the benchmark's own.
		s.PeakRSS = max(s.PeakRSS, float64(harness.PeakMemory(p.PID()))/(1<<20))
		running := p.Running()
		s.Elapsed, s.CPU = time.Since(began).Seconds(), p.CPU().Seconds()
		switch {
		case done():
			return s
		case !running:
			b.Fatalf("outboxd has ended before its work was done: %s\n%s", p.Ending(), p.Stdout())
		case s.Elapsed > waitLimit.Seconds():
			p.Kill()
			s.Over = true
			return s
		}
		// Polling loads the servers, so it slows down as the error that it adds matters less.
		time.Sleep(min(max(time.Since(began)/100, 2*time.Millisecond), maxPollInterval))
	}
}

// timeCommand runs a command that must succeed and print want.
func timeCommand(b *testing.B, c harness.Command, want string, args ...string) Sample {
	b.Helper()
	c.Args = args
	p, s := timeProcess(b, c, func(p *harness.Process) bool { return !p.Running() })
	if s.Over {
		return s
	}
	s.CPU = p.CPU().Seconds()
	if code := p.Wait(b); code != 0 || !strings.Contains(p.Stdout(), want) {
		b.Fatalf("%v: exit code %d, want 0 and %q in the output:\n%.2000s", args, code, want, p.Stdout())
	}
	return s
}
