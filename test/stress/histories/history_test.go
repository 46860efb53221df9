package histories

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// patience bounds every wait. It is generous because the processors are saturated.
var patience = min(harness.Patience, time.Minute)

// history is the state of one playing of a list of steps.
type history struct {
	t      *testing.T
	world  world
	server *server
	name   string // unique, and part of the names of topics and connectors
	dir    string
	began  time.Time

	app        *application
	kafka      *observer
	connectors []*connector
	events     []*event // in the order of their inserts, including those that were rolled back
	idsReused  bool     // two events have the same id

	step       int
	violations []violation
	excused    map[*excuse]map[*event]bool
	recovery   recoveryOutcome
	automatic  automaticRecoveries
	searches   searches
	outline    []string        // what happened, a line per action
	transcript strings.Builder // the same, with outboxd's output
}

// abort ends a history that cannot continue. It is raised with panic, after the cause has been recorded.
type abort struct{}

func play(t *testing.T, s *server, w world, steps []step) *history {
	h := &history{t: t, world: w, server: s, name: harness.Unique("h"), began: time.Now(), step: -1, excused: map[*excuse]map[*event]bool{}}
	defer h.close()
	if !completes(func() { h.run(steps) }) && h.violation(testError) == nil {
		completes(h.auditTables) // the step that could not go on may have deleted rows
	}
	return h
}

// completes reports whether an action has ended without an abort.
func completes(action func()) bool {
	defer func() {
		if cause := recover(); cause != nil && cause != (abort{}) {
			panic(cause)
		}
	}()
	action()
	return true
}

func (h *history) run(steps []step) {
	h.begin()
	for i, s := range steps {
		h.step = i
		h.detail("-- step %d: %s", i+1, s)
		for j, c := range h.connectors {
			if s.connector == j || s.connector == allConnectors {
				s.kind.play(c, newRandom(s.seed))
			}
		}
		h.auditTables()
	}
	h.step = len(steps)
	h.end()
}

func (h *history) begin() {
	var err error
	h.dir, err = os.MkdirTemp("", "outboxd-history-")
	h.must(err)
	h.server.reset(h)
	h.kafka = newObserver(h)
	h.app = &application{history: h}
	h.app.connect()
	for i := range h.world.connectors {
		c := newConnector(h, i)
		h.connectors = append(h.connectors, c)
		c.createTable()
		c.writeEarlierRows(newRandom(h.world.seed))
	}
	if !h.world.backdated {
		h.app.advanceTo(present)
	}
	for _, c := range h.connectors {
		if h.world.wrongFirstTopic && h.world.start != startRelay {
			c.suspendPurging()
			c.misdirect()
		}
		c.firstStart(h.world.start)
		c.write(newRandom(h.world.seed))
		c.await()
		if h.world.wrongFirstTopic {
			c.rollBack(newRandom(h.world.seed))
		}
	}
}

// end lets the operator repair everything, and then requires that nothing is missing and that the commands work.
func (h *history) end() {
	h.note("the history ends")
	h.app.endTransactions()
	r := newRandom(h.world.seed)
	for _, c := range h.connectors {
		if len(c.unaccounted(c.events)) > 0 {
			c.verify(c.randomScope(r))
		}
		c.repair(r)
	}
	for _, c := range h.connectors {
		if owed := c.unaccounted(c.events); len(owed) > 0 {
			c.verify(c.scopeOfOne(owed, r))
		}
	}
	for _, c := range h.connectors {
		c.repair(r)
		c.releaseAll()
		c.checkVerifyPasses(c.verifyAndFollowAdvice(everything))
		c.checkNothingLost()
		c.checkMarking()
		if h.world.partitioned {
			c.purgeStep(r)
		}
		c.checkAllPurged(c.purgeEverything())
		c.endAlarms()
	}
	h.auditTables()
	h.checkRecords()
	h.excuseLosses()
}

func (h *history) close() {
	for _, c := range h.connectors {
		if c.instance != nil {
			c.instance.kill()
			c.collect(c.instance)
		}
		c.checkBreakReported()
	}
	if h.app != nil {
		h.app.close()
	}
	if h.kafka != nil {
		h.kafka.close()
	}
	_ = os.RemoveAll(h.dir)
}

// note adds a line to the outline and the transcript.
func (h *history) note(format string, args ...any) {
	h.outline = append(h.outline, fmt.Sprintf(format, args...))
	h.detail(format, args...)
}

// detail adds a line to the transcript only.
func (h *history) detail(format string, args ...any) {
	fmt.Fprintf(&h.transcript, "%6.2f %s\n", time.Since(h.began).Seconds(), fmt.Sprintf(format, args...))
}

// must ends the history if one of its own actions failed.
func (h *history) must(err error) {
	if err != nil {
		h.giveUp(testError, "%v", err)
	}
}

func (h *history) giveUp(kind violationKind, format string, args ...any) {
	h.violate(kind, format, args...)
	panic(abort{})
}

// violate records the first violation of each kind. The history continues.
func (h *history) violate(kind violationKind, format string, args ...any) {
	if h.violation(kind) != nil || kind.isIgnored() {
		return
	}
	v := violation{kind: kind, detail: fmt.Sprintf(format, args...), step: h.step}
	h.violations = append(h.violations, v)
	h.note("VIOLATION %s: %s", v.kind, v.detail)
}

func (h *history) violation(kind violationKind) *violation {
	if i := slices.IndexFunc(h.violations, func(v violation) bool { return v.kind == kind }); i >= 0 {
		return &h.violations[i]
	}
	return nil
}

func (h *history) failsRun() bool {
	return slices.ContainsFunc(h.violations, func(v violation) bool { return v.kind.failsRun() })
}

// poll reports whether done returned true within limit.
func poll(limit time.Duration, done func() bool) bool {
	deadline := time.Now().Add(limit)
	for pause := 10 * time.Millisecond; !done(); pause = min(pause*5/4, 100*time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}
