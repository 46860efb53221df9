package chaos

import (
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// maxRepairs limits the repairs of one connector in one round. Several faults can each need one, and so can a retry.
const maxRepairs = 12

// await polls until done returns true, and reports a stall if its patience runs out. The time that the operator's
// commands take does not count.
func (r *run) await(what string, done func() bool) { r.awaitOrExplain(what, done, func() {}) }

// awaitOrExplain is like await, and calls explain before it reports a stall.
func (r *run) awaitOrExplain(what string, done func() bool, explain func()) {
	for start, before := time.Now(), r.inCommands; !done(); time.Sleep(300 * time.Millisecond) {
		if time.Since(start)-(r.inCommands-before) > harness.Patience {
			explain()
			r.fail("stalled: waited %v until %s", harness.Patience, what)
		}
	}
}

// waitUpTo polls for a condition that the run can do without, or that another fault may prevent.
func waitUpTo(limit time.Duration, done func() bool) {
	for end := time.Now().Add(limit); !done() && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
	}
}

// observe fails the run on a panic, on a break, on the exit of a permanent resident instance, or on a stop, a recovery
// or a handover that no fault justifies.
func (r *run) observe() {
	for _, c := range r.connectors() {
		residentRuns := c.resident.process.Running()
		c.mu.Lock()
		stops, recoveries, gaveWay, stray := c.stops, c.recoveries, c.gaveWay, c.strayLine
		c.stops, c.recoveries, c.gaveWay = nil, nil, nil
		c.mu.Unlock()
		if stray != "" {
			r.fail("unexpected output of %s", stray)
		}
		for _, in := range c.instances() {
			r.requireNoBreak(in.name, in.process)
		}
		for _, s := range stops {
			r.requireJustified(c, s)
		}
		for _, line := range recoveries {
			r.countRecovery(c, line)
		}
		for _, h := range gaveWay {
			r.countHandover(h)
		}
		if !residentRuns && c != r.guest {
			r.fail("%s has exited", c.resident.name)
		}
	}
}

// requireNoBreak stops the run in the round of the break. The harness would report it only at the end.
func (r *run) requireNoBreak(who string, p *harness.Process) {
	if report := p.FalseBreak(); report != "" {
		r.fail("%s reports a break, although Kafka has lost nothing: %s", who, report)
	}
}

func (r *run) requireJustified(c *connector, s stop) {
	found, _, _ := strings.Cut(s.Found, "\n")
	r.history.printf("%s stopped: %s: %.100s", s.who, s.Code, found)
	r.totals.stops[s.Code]++
	if unattended() && s.Code != "drain_incomplete" { // that one follows a SIGTERM
		r.fail("%s needs an operator: %s: %s. %s", s.who, s.Code, s.Found, s.Fix)
	}
	justified := r.isJustified(c, s.Code)
	if r.round.crashed && strings.Contains(s.Found, harness.TornBinlog) {
		justified = true
	}
	mustRetry := s.Code == "access_denied" && s.established
	if !justified || mustRetry {
		r.fail("no fault of this round justifies %s: %s. %s", s.Code, s.Found, s.Fix)
	}
}

// operate does what the state of the instances asks for, and reports whether each connector has an active instance and a
// standby, with nothing in flight if idle is set.
func (r *run) operate(idle bool) (healthy bool) {
	r.observe()
	healthy = r.guest == nil || !r.resolveDoubt()
	for _, c := range r.connectors() {
		var states []string
		for _, in := range c.instances() {
			s := in.status()
			switch {
			case !in.process.Running():
				r.repair(c, r.lastWords(in.name, in.process))
				r.start(in)
			case s.State == "held":
				r.repair(c, s.Error)
				r.command(in, "resume", "--yes")
			case s.State == "paused":
				r.command(in, "resume", "--yes")
			case s.Headline == unpublishedHeadline:
				r.publishBypassedRows(in, s)
			case s.State == "active" && s.Parked.Events > 0:
				r.releaseParked(in, s)
			case s.Ready && (!idle || s.State == "standby" || s.idle()):
				states = append(states, s.State)
			}
		}
		healthy = healthy && slices.Contains(states, "active") && slices.Contains(states, "standby")
	}
	return healthy
}

func (s status) idle() bool {
	return s.CaughtUp && s.Snapshot == nil && s.Unsaved+s.InFlight.Events == 0
}

// lastWords returns the error with which a process has exited.
func (r *run) lastWords(who string, p *harness.Process) stop {
	if lines := p.Lines(); len(lines) > 0 {
		if s, ok := stopIn(lines[len(lines)-1], who); ok {
			return s
		}
	}
	r.fail("%s ended with no explanation: %s", who, p.Ending())
	return stop{}
}

// repair follows the advice of a stop. Its cause may be gone already, because both instances report it.
func (r *run) repair(c *connector, s stop) {
	if unattended() {
		r.fail("%s needs an operator: %s: %s. %s", c.name, s.Code, s.Found, s.Fix)
	}
	r.countRepair(c, s.Code+": "+s.Found)
	switch {
	case s.Code == "event_refused" && c.limited:
		if strings.Contains(s.Fix, "max.message.bytes") {
			r.raiseTopicLimit(c)
		}
	case strings.Contains(s.Fix, "outboxd recover"):
		c.newServer = c.newServer || (s.Code == "foreign" && strings.Contains(s.Fix, "recover --new-server"))
		r.recover(c)
	}
}

func (r *run) countRepair(c *connector, problem string) {
	c.repairs++
	if c.repairs > maxRepairs {
		r.fail("%s is not repaired after %d attempts: %s", c.name, maxRepairs, problem)
	}
}

// recover runs outboxd recover, and adds the flags that it asks for. One time in four it is killed first.
func (r *run) recover(c *connector) {
	if unattended() {
		r.fail("%s asks for outboxd recover", c.name)
	}
	if r.round.random.IntN(4) == 0 {
		r.interruptRecover(c)
	}
	for {
		p := r.command(c.transient, c.recoverArgs()...)
		if p.Wait(r.t) == 0 {
			if strings.Contains(p.Stdout(), "published ") {
				r.totals.recoveries++
			}
			c.leftInDoubt = c.leftInDoubt || strings.Contains(p.Stdout(), "whether they were parked")
			return
		}
		switch s := r.lastWords(c.name+"/recover", p); {
		case s.Code == "lease_held": // an instance has not noticed the loss yet
			return
		case s.Code == "decision_needed" && c.hasUndoneRows() && strings.Contains(s.Fix, "--accept-gap") && !c.acceptGap:
			c.acceptGap = true
		case s.Code == "table_unusable" && c.child != "":
			r.addChildTable(c, s.Fix)
		default:
			r.requireJustified(c, s)
			r.justifyFor(c, "operation_unfinished")
			c.allowDuplicates()
			r.repair(c, s)
			return
		}
	}
}

func (c *connector) recoverArgs() []string {
	args := []string{"recover", "--yes"}
	if c.acceptGap {
		args = append(args, "--accept-gap", "a failover lost rows")
	}
	if c.newTable || c.clearDoubt {
		args = append(args, "--all-missing")
	}
	if c.newServer {
		args = append(args, "--new-server")
	}
	return args
}

// eventually is harness.Eventually for a wait during which a transient instance may exit, as it does at each stop.
func (r *run) eventually(what string, done func() bool) {
	harness.Eventually(r.t, what, func() bool {
		for _, c := range r.connectors() {
			if p := c.transient.process; p != nil {
				p.Running() // an exit that the test has seen does not end the wait
			}
		}
		return done()
	})
}

// interruptRecover kills outboxd recover soon after it has stored its intent.
func (r *run) interruptRecover(c *connector) {
	r.justifyFor(c, "operation_unfinished")
	defer r.excuse(time.Now())
	p := r.startCommand(c.transient, c.recoverArgs()...)
	r.eventually("recover has stored its intent", func() bool { return !p.Running() || strings.Contains(p.Log(), `"action":"recover"`) })
	time.Sleep(between(r.round.random, 0, 300*time.Millisecond))
	if p.Running() {
		r.history.printf("kill recover")
		r.totals.faults["kill-recover"]++
		p.Kill()
	}
}

// command runs an outboxd command with an instance's environment.
func (r *run) command(in *instance, args ...string) *harness.Process {
	defer r.excuse(time.Now())
	p := r.startCommand(in, args...)
	r.finishCommand(in, p, args[0])
	return p
}

// inBackground starts a command, and returns a function that kills it if it still runs.
func (r *run) inBackground(in *instance, args ...string) (end func()) {
	p := r.startCommand(in, args...)
	return func() {
		p.Kill()
		r.finishCommand(in, p, args[0])
	}
}

// mustSucceed runs a command while no fault is present.
func (r *run) mustSucceed(in *instance, args ...string) (output string) {
	p := r.command(in, args...)
	if p.Wait(r.t) != 0 {
		r.fail("%s: outboxd %s failed:\n%s%s", in.name, args[0], p.Stdout(), p.Log())
	}
	return p.Stdout()
}

func (r *run) finishCommand(in *instance, p *harness.Process, name string) {
	code := p.Wait(r.t)
	out := strings.TrimSpace(p.Stdout())
	r.history.record(in.name+" "+name, out)
	r.detail("exit %d: %.100s", code, out[strings.LastIndexByte(out, '\n')+1:])
	if slices.ContainsFunc(p.Lines(), func(l harness.Line) bool { return strings.HasPrefix(l.Text, "goroutine ") }) {
		r.fail("outboxd %s panicked", name)
	}
	r.requireNoBreak("outboxd "+name, p)
	for _, line := range p.Lines() {
		if code := alarmIn(line); code != "" {
			r.requireJustified(in.connector, stop{Code: code, Found: line.Text, who: in.name + " " + name})
		}
	}
}

// excuse counts the time since start as spent in a command.
func (r *run) excuse(start time.Time) { r.inCommands += time.Since(start) }

func (r *run) startCommand(in *instance, args ...string) *harness.Process {
	r.history.printf("%s: outboxd %s", in.name, strings.Join(args, " "))
	return harness.Start(r.t, harness.Command{Binary: binaryPath(r.t), Env: in.env, Args: args, OnLine: func(line harness.Line) {
		r.history.record(in.name+" "+args[0], line.Text)
	}})
}
