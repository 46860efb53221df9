package chaos

import (
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/harness"
)

// maxRepairs limits the repairs of one connector in one round. Several faults can each need one, and so can a retry.
const maxRepairs = 12

// await polls until done returns true, and reports a stall if its patience runs out. The time that the operator's
// commands take does not count.
func (r *run) await(what string, done func() bool) {
	for start, before := time.Now(), r.inCommands; !done(); time.Sleep(300 * time.Millisecond) {
		if time.Since(start)-(r.inCommands-before) > harness.Patience {
			r.fail("stalled: waited %v until %s", harness.Patience, what)
		}
	}
}

// observe fails the run on a panic, on the exit of a resident instance, or on a stop that no fault justifies.
func (r *run) observe() {
	for _, c := range r.connectors {
		residentRuns := c.resident.process.Running()
		c.mu.Lock()
		stops, stray := c.stops, c.strayLine
		c.stops = nil
		c.mu.Unlock()
		if stray != "" {
			r.fail("unexpected output of %s", stray)
		}
		for _, s := range stops {
			r.requireJustified(s)
		}
		if !residentRuns {
			r.fail("%s has exited", c.resident.name)
		}
	}
}

func (r *run) requireJustified(s stop) {
	found, _, _ := strings.Cut(s.Found, "\n")
	r.history.printf("%s stopped: %s: %.100s", s.who, s.Code, found)
	r.totals.stops[s.Code]++
	if !r.round.justified[s.Code] {
		r.fail("no fault of this round justifies %s: %s. %s", s.Code, s.Found, s.Fix)
	}
}

// operate does what the state of the instances asks for, and reports whether each connector has an active instance and a
// standby, with nothing in flight if idle is set.
func (r *run) operate(idle bool) (healthy bool) {
	r.observe()
	healthy = true
	for _, c := range r.connectors {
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
			case s.Ready && (!idle || s.State == "standby" || s.CaughtUp && s.Unsaved+s.InFlight.Events == 0):
				states = append(states, s.State)
			}
		}
		healthy = healthy && slices.Contains(states, "active") && slices.Contains(states, "standby")
	}
	return healthy
}

// lastWords returns the error with which a process has exited.
func (r *run) lastWords(who string, p *harness.Process) stop {
	if lines := p.Lines(); len(lines) > 0 {
		if s, ok := stopIn(lines[len(lines)-1], who); ok {
			return s
		}
	}
	r.fail("%s exited with code %d and no explanation", who, p.Wait(r.t))
	return stop{}
}

// repair follows the advice of a stop. Its cause may be gone already, because both instances report it.
func (r *run) repair(c *connector, s stop) {
	if c.repairs++; c.repairs > maxRepairs {
		r.fail("%s keeps stopping with %s: %s", c.delivery, s.Code, s.Found)
	}
	switch {
	case s.Code == "event_refused" && c.limited:
		if strings.Contains(s.Fix, "max.message.bytes") {
			r.history.printf("raise max.message.bytes of %s", c.topics[0])
			harness.SetTopicConfig(r.t, c.topics[0], "max.message.bytes", "1048588")
			c.limited = false
		}
	case strings.Contains(s.Fix, "outboxd recover"):
		r.recover(c)
	}
}

// recover runs outboxd recover, and adds the flags that it asks for. One time in four it is killed first.
func (r *run) recover(c *connector) {
	if r.round.random.IntN(4) == 0 {
		r.interruptRecover(c)
	}
	for {
		p := r.command(c.transient, c.recoverArgs()...)
		if p.Wait(r.t) == 0 {
			if strings.Contains(p.Stdout(), "published ") {
				r.totals.recoveries++
			}
			return
		}
		switch s := r.lastWords(c.delivery+"/recover", p); {
		case s.Code == "lease_held": // an instance has not noticed the loss yet
			return
		case s.Code == "decision_needed" && len(r.undone) > 0 && strings.Contains(s.Fix, "--accept-gap") && !c.acceptGap:
			c.acceptGap = true
		default:
			r.requireJustified(s)
			r.justify("operation_unfinished")
			c.allowDuplicates()
			r.repair(c, s)
			return
		}
	}
}

func (c *connector) recoverArgs() []string {
	if c.acceptGap {
		return []string{"recover", "--yes", "--accept-gap", "a failover lost rows"}
	}
	return []string{"recover", "--yes"}
}

// interruptRecover kills outboxd recover soon after it has stored its intent.
func (r *run) interruptRecover(c *connector) {
	r.justify("operation_unfinished")
	defer r.excuse(time.Now())
	p := r.startCommand(c.transient, c.recoverArgs()...)
	harness.Eventually(r.t, "recover has stored its intent", func() bool { return !p.Running() || strings.Contains(p.Log(), `"action":"recover"`) })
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
	code := p.Wait(r.t)
	out := strings.TrimSpace(p.Stdout())
	r.history.record(in.name+" "+args[0], out)
	r.detail("exit %d: %.100s", code, out[strings.LastIndexByte(out, '\n')+1:])
	if slices.ContainsFunc(p.Lines(), func(l harness.Line) bool { return strings.HasPrefix(l.Text, "goroutine ") }) {
		r.fail("outboxd %s panicked", args[0])
	}
	return p
}

// excuse counts the time since start as spent in a command.
func (r *run) excuse(start time.Time) { r.inCommands += time.Since(start) }

func (r *run) startCommand(in *instance, args ...string) *harness.Process {
	r.history.printf("%s: outboxd %s", in.name, strings.Join(args, " "))
	return harness.Start(r.t, harness.Command{Env: in.env, Args: args, OnLine: func(line harness.Line) {
		r.history.record(in.name+" "+args[0], line.Text)
	}})
}
