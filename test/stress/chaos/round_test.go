package chaos

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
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
	only     string // the databases that it applies to; empty for all
	needs    part   // must work when the fault begins and when it ends
	disables part   // does not work in between
	stops    bool   // it can need an operator even with automatic recovery
	losesLog bool
	searched bool // only a search for unlogged rows shows it, which must therefore be frequent
	// prepare, if set, runs before any fault of the round has begun, so none can excuse what goes wrong in it.
	prepare func(*run, *rand.Rand)
	// begin, if set, injects the fault. It returns nil if there is nothing to end.
	begin func(*run, *rand.Rand) (end func())
}

// pile deals kinds of faults in random order, each once before any is repeated.
type pile struct{ kinds, left []fault }

func (p *pile) deal(random *rand.Rand) fault {
	if len(p.left) == 0 {
		p.left = slices.Clone(p.kinds)
		random.Shuffle(len(p.left), func(i, j int) { p.left[i], p.left[j] = p.left[j], p.left[i] })
	}
	f := p.left[0]
	p.left = p.left[1:]
	return f
}

// deck holds the selected kinds of faults.
type deck struct {
	general, guest pile
	random         *rand.Rand
}

func newDeck(t *testing.T, service string, seed uint64) *deck {
	selected, err := regexp.Compile(*faultsFlag)
	if err != nil {
		t.Fatalf("-faults: %v", err)
	}
	unwanted := func(f fault) bool {
		applies := (f.only == "" || strings.Contains(f.only, service)) && (!f.searched || harness.SearchesOften())
		return !applies || (f.stops && unattended()) || !selected.MatchString(f.name)
	}
	d := &deck{random: rand.New(rand.NewPCG(seed, 0))}
	d.general.kinds, d.guest.kinds = slices.DeleteFunc(faults(), unwanted), slices.DeleteFunc(guestFaults(), unwanted)
	if len(d.general.kinds)+len(d.guest.kinds) == 0 {
		t.Fatalf("-faults %s selects no fault on %s", *faultsFlag, service)
	}
	return d
}

// round is the state of the current round.
type round struct {
	number    int
	random    *rand.Rand   // for the operator, whose steps depend on timing
	open      []*injection // faults that have begun and not ended
	justified map[justification]bool
	notBefore map[string]time.Time // the earliest timestamp that the record with this key may have
	begun     int                  // faults so far
	crashed   bool                 // the database was stopped or killed
	last      []func()             // run after the round's check
}

// justification is an error code that a fault of the round can cause.
type justification struct {
	code      string
	connector *connector // nil for all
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

// deal returns the faults of the next round. The last one is the guest's, if any of its kinds is selected.
func (d *deck) deal() (injections []*injection) {
	take := func(p *pile, n int) {
		for i := 0; i < n && len(p.kinds) > 0; i++ {
			injections = append(injections, &injection{fault: p.deal(d.random), random: rand.New(rand.NewPCG(d.random.Uint64(), 0))})
		}
	}
	take(&d.general, 2+d.random.IntN(4))
	take(&d.guest, 1)
	return injections
}

// plan returns the steps of a round. A fault lasts either well under the lease's 10 to 15 s, or around and beyond.
func (d *deck) plan(injections []*injection) (steps []step) {
	for _, in := range injections {
		if in.begin == nil {
			continue
		}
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
	r.round = round{
		number: number, random: rand.New(rand.NewPCG(r.seed, uint64(number))),
		justified: map[justification]bool{}, notBefore: map[string]time.Time{},
	}
	r.history.printf("round %d", number)
	injections := r.deck.deal()
	if len(r.deck.guest.kinds) > 0 {
		r.provideGuest(injections[len(injections)-1])
	}
	if unattended() {
		injections = r.paceLosses(injections)
	}
	if r.mysql() != nil {
		r.setRowMetadata(pick(r.round.random, "FULL", r.defaultRowMetadata()))
	}
	r.startWriters()
	r.logStandbySnapshot()
	for _, in := range injections {
		r.totals.faults[in.name]++
		if in.prepare != nil {
			r.history.printf("prepare %s", in.name)
			in.prepare(r, in.random)
		}
	}
	if r.round.random.IntN(2) == 0 { // the transient host is restarted often, so it would be the standby for most faults
		r.favor(r.transient)
	}
	var now time.Duration // is paused while a step runs, so that slow steps do not shorten the other faults
	for _, s := range r.deck.plan(injections) {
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
	r.eachDatabaseLink((*faultproxy.Proxy).ExpireBlackholed) // their transactions would block the DDL of later rounds
	for _, h := range r.hosts() {
		h.cutOff.Store(false)
	}
	for _, do := range r.round.last {
		do()
	}
	if r.t.Failed() {
		r.fail("see the errors above")
	}
}

func (r *run) begin(in *injection) {
	r.restore(in.needs)
	r.history.printf("begin %s", in.name)
	r.round.begun++
	in.end = in.begin(r, in.random)
	if in.end != nil {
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
func (r *run) justify(codes ...string) { r.justifyFor(nil, codes...) }

// justifyFor is like justify for one connector.
func (r *run) justifyFor(c *connector, codes ...string) {
	for _, code := range codes {
		r.round.justified[justification{code, c}] = true
	}
}

func (r *run) isJustified(c *connector, code string) bool {
	return r.round.justified[justification{code, nil}] || r.round.justified[justification{code, c}]
}

// detail adds to the history what the current step chose.
func (r *run) detail(format string, args ...any) { r.history.printf("  "+format, args...) }

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }
