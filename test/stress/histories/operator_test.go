package histories

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxAttempts is how many times the operator follows advice before concluding that it leads nowhere.
const maxAttempts = 8

// An insert that takes longer than slowInsert counts as blocked; a busy machine alone does not slow it that much. One
// command may block inserts for maxBlocked in all, which allows for one lock timeout.
const (
	slowInsert = 500 * time.Millisecond
	maxBlocked = 4 * time.Second
)

// command runs a command, as typed or as pasted. It applies the decisions that its flags express to the model, and
// checks what its success claims.
func (c *connector) command(args ...string) result {
	prompts := slices.Contains([]string{"recover", "purge", "replay", "skip", "pause", "resume", "teardown", "parked", "checkpoint"}, args[0])
	readsOnly := slices.Contains(args, "--dry-run") || slices.Contains(args, "list") || slices.Contains(args, "show")
	if prompts && !readsOnly && !slices.Contains(args, "--yes") {
		args = append(slices.Clone(args), "--yes")
	}
	before := slices.Clone(c.events)
	if !readsOnly {
		c.consent(args)
	}
	r := c.execute(args)
	finished := r.exit == 0 || (args[0] == "purge" && r.code == "verify_differs") // it has purged the rest
	if finished && !readsOnly {
		c.succeeded(args, r.stdout, before)
	}
	if args[0] == "recover" && r.exit != 0 {
		c.noteDoubts(r)
	}
	c.checkVerdict(args, r)
	return r
}

// execute runs the binary while the application carries on.
func (c *connector) execute(args []string) result {
	line := "outboxd " + strings.Join(args, " ")
	c.detail("%s", line)
	began := time.Now()
	p := c.spawn(args...)
	defer p.kill()
	if r := c.busy; r != nil {
		c.busy = nil
		time.Sleep(time.Duration(r.IntN(150)) * time.Millisecond)
		c.transact(r, false, randomKey(r))
	}
	var blocked time.Duration
	for pause := 700 * time.Millisecond; !p.exitsWithin(pause); {
		if took := c.timeInsert(); took > slowInsert {
			c.detail("an insert takes %.1f s", took.Seconds())
			blocked += took
			pause = 50 * time.Millisecond
		}
		if blocked > maxBlocked {
			c.violate(insertsBlocked, "%s blocked inserts for %.1f s", line, blocked.Seconds())
			p.kill()
		}
		if time.Since(began) > time.Second {
			c.app.commitLongTransaction() // the command may be waiting for it
		}
		if time.Since(began) > 2*patience {
			p.kill()
			c.collect(p)
			c.giveUp(stalled, "%s does not end", line)
		}
	}
	r := c.collect(p)
	c.note("%s: exit %d %s", line, r.exit, r.code)
	return r
}

// repair starts the connector and follows its advice until it has caught up.
func (c *connector) repair(r *rand.Rand) {
	for range maxAttempts {
		c.start()
		switch {
		case !c.await():
			if !c.changeSettingFor(c.lastExit, r) {
				c.follow(c.lastExit, r)
			}
		case c.paused:
			c.command("resume")
		default:
			return
		}
	}
	c.giveUp(adviceFails, "the connector still stops with %s: %s %s", c.lastExit.code, c.lastExit.found, c.lastExit.fix)
}

func (c *connector) repairStep(r *rand.Rand) { c.repair(r) }

// suggestedOrder matches the setting in front of a suggested command.
var suggestedOrder = regexp.MustCompile("`OUTBOXD_SNAPSHOT_ORDER_BY=('[^']*'|\\S+) outboxd ")

// changeSettingFor follows advice that names a setting instead of a command, and reports whether there was any.
func (c *connector) changeSettingFor(failure result, r *rand.Rand) bool {
	switch {
	case suggestedOrder.MatchString(failure.fix):
		c.set("OUTBOXD_SNAPSHOT_ORDER_BY", strings.Trim(suggestedOrder.FindStringSubmatch(failure.fix)[1], "'"))
		return false // the command follows
	case strings.Contains(failure.fix, "OUTBOXD_SNAPSHOT_ORDER_BY") && c.env["OUTBOXD_SNAPSHOT_ORDER_BY"] == "":
		if c.world.created == noTime {
			c.set("OUTBOXD_SNAPSHOT_ORDER_BY", "id")
		} else {
			c.set("OUTBOXD_SNAPSHOT_ORDER_BY", "created_at, id")
		}
		return true
	case failure.code == "event_refused" && c.rejectsOversized() && (failure.advice() == nil || chance(r, 50)):
		c.raiseLimit()
		return true
	}
	return false
}

func (c *connector) raiseLimit() {
	c.stop()
	c.set("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES", "1MiB")
}

// follow pastes the first command that a failure suggests, after any statement that it prints for an id counter.
func (c *connector) follow(failure result, r *rand.Rand) {
	c.raiseCounters(failure)
	if args := failure.advice(); args != nil && args[0] != "run" {
		c.persist(r, args...)
	}
}

// persist runs a command, and follows its advice for as long as it fails.
func (c *connector) persist(r *rand.Rand, args ...string) (last result) {
	for range maxAttempts {
		if args[0] == "recover" {
			last = c.recover(args)
		} else {
			last = c.command(args...)
		}
		c.raiseCounters(last)
		if last.exit == 0 {
			break
		}
		if c.changeSettingFor(last, r) {
			continue
		}
		next := last.advice()
		switch {
		case next == nil || next[0] == "run":
			return last
		case next[0] == args[0]:
			args = withFlagsOf(args, next)
		default:
			c.command(next...)
		}
	}
	return last
}
