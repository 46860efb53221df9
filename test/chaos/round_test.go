package chaos

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"
)

// part is a set of the things that faults use and disable.
type part int

const (
	primaryServer part = 1 << iota
	standbyServer
	brokerServer
	databaseLinks
	kafkaLinks
	residentHost
	transientHost
	publishing
)

// fault is a kind of fault.
type fault struct {
	name     string
	only     string // the database that it applies to; empty for both
	needs    part   // must work when the fault begins and when it ends
	disables part   // does not work in between
	// begin injects the fault. It returns nil if there is nothing to end.
	begin func(*run, *rand.Rand) (end func())
}

// deck deals the kinds of faults in random order, each once before any is repeated.
type deck struct {
	kinds, left []fault
	random      *rand.Rand
}

func newDeck(t *testing.T, service string, seed uint64) *deck {
	selected, err := regexp.Compile(*faultsFlag)
	if err != nil {
		t.Fatalf("-faults: %v", err)
	}
	d := &deck{random: rand.New(rand.NewPCG(seed, 0))}
	for _, f := range faults() {
		if (f.only == "" || f.only == service) && selected.MatchString(f.name) {
			d.kinds = append(d.kinds, f)
		}
	}
	if len(d.kinds) == 0 {
		t.Fatalf("-faults %s selects no fault on %s", *faultsFlag, service)
	}
	return d
}

func (d *deck) deal() fault {
	if len(d.left) == 0 {
		d.left = slices.Clone(d.kinds)
		d.random.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
	}
	f := d.left[0]
	d.left = d.left[1:]
	return f
}

// round is the state of the current round.
type round struct {
	number    int
	random    *rand.Rand      // for the operator, whose steps depend on timing
	open      []*injection    // faults that have begun and not ended
	justified map[string]bool // the error codes that its faults can cause
	begun     int             // faults so far
}

// injection is one fault of a round.
type injection struct {
	fault
	random *rand.Rand
	end    func()
}

// step begins or ends an injection.
type step struct {
	at time.Duration
	*injection
	ends bool
}

// plan returns the steps of the next round. A fault lasts either well under the lease's 10 to 15 s, or around and beyond.
func (d *deck) plan() (steps []step) {
	for range 2 + d.random.IntN(4) {
		in := &injection{fault: d.deal(), random: rand.New(rand.NewPCG(d.random.Uint64(), 0))}
		at, lasts := between(d.random, time.Second, 6*time.Second), between(d.random, 200*time.Millisecond, 5*time.Second)
		if d.random.IntN(3) == 0 {
			lasts = between(d.random, 9*time.Second, 22*time.Second)
		}
		steps = append(steps, step{at, in, false}, step{at + lasts, in, true})
	}
	slices.SortStableFunc(steps, func(a, b step) int { return int(a.at - b.at) })
	return steps
}

func (r *run) playRound() {
	number := r.round.number + 1
	r.round = round{number: number, random: rand.New(rand.NewPCG(r.seed, uint64(number))), justified: map[string]bool{}}
	r.history.printf("round %d", number)
	r.startWriters()
	r.logStandbySnapshot()
	if r.round.random.IntN(2) == 0 {
		r.favorTransient()
	}
	var now time.Duration // is paused while a step runs, so that slow steps do not shorten the other faults
	for _, s := range r.deck.plan() {
		if s.ends && !slices.Contains(r.round.open, s.injection) {
			continue
		}
		time.Sleep(s.at - now)
		now = s.at
		if s.ends {
			r.end(s.injection)
		} else {
			r.begin(s.injection)
		}
		r.observe()
	}
	r.settle()
	if r.t.Failed() {
		r.fail("see the errors above")
	}
}

func (r *run) begin(in *injection) {
	r.restore(in.needs)
	r.history.printf("begin %s", in.name)
	r.totals.faults[in.name]++
	r.round.begun++
	if in.end = in.begin(r, in.random); in.end != nil {
		r.round.open = append(r.round.open, in)
	}
}

func (r *run) end(in *injection) {
	r.round.open = slices.DeleteFunc(r.round.open, func(other *injection) bool { return other == in })
	r.restore(in.needs)
	r.history.printf("end %s", in.name)
	in.end()
}

// restore ends the faults that disable any of the parts.
func (r *run) restore(parts part) {
	for {
		i := slices.IndexFunc(r.round.open, func(in *injection) bool { return in.disables&parts != 0 })
		if i < 0 {
			return
		}
		r.end(r.round.open[i])
	}
}

// justify allows stops with these error codes until the end of the round.
func (r *run) justify(codes ...string) {
	for _, code := range codes {
		r.round.justified[code] = true
	}
}

// detail adds to the history what the current step chose.
func (r *run) detail(format string, args ...any) { r.history.printf("  "+format, args...) }

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }
