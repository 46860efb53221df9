package histories

import (
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// purging is how rows are deleted while nobody watches.
type purging string

const (
	continuousPurging purging = "continuous purging"
	plainJob          purging = "a plain purge job"
	jobWithBoundary   purging = "a purge job with a boundary"
	jobWithOldName    purging = "a purge job with an old name"
)

var purgings = []purging{continuousPurging, plainJob, jobWithBoundary, jobWithOldName}

// firstPurgeAge returns an age that some rows have reached, and if possible not all.
func (c *connector) firstPurgeAge() time.Duration {
	if slices.ContainsFunc(c.events, func(e *event) bool { return e.inTable && e.delivered() && e.age > day }) {
		return day
	}
	return 0
}

// suspendPurging turns continuous purging off. That stands for the time in which the rows are too young for it.
func (c *connector) suspendPurging() {
	if c.env["OUTBOXD_PURGE_AFTER"] != "" {
		c.stop()
		c.audit()
		c.set("OUTBOXD_PURGE_AFTER", "")
	}
}

// purgeOldRows lets purging meet the rows that are older than age.
func (c *connector) purgeOldRows(p purging, age time.Duration, r *rand.Rand) {
	if p != continuousPurging {
		c.runPurgeJob(p, age)
		return
	}
	c.stop()
	c.set("OUTBOXD_PURGE_AFTER", age.String())
	c.purged = true
	shown := c.lossesShownTo(age)
	c.repair(r)
	if c.awaitPurgePass() {
		markShown(shown)
	}
	c.audit()
}

var purgeOutcome = regexp.MustCompile(`(?m)^outboxd_purge_(last_success_timestamp_seconds|errors_total)\S* [1-9]`)

// awaitPurgePass waits for the instance's first pass, and reports whether it has succeeded.
func (c *connector) awaitPurgePass() bool {
	var outcome []string
	ended := poll(patience, func() bool {
		c.app.commitLongTransaction() // the pass may be waiting for it
		outcome = purgeOutcome.FindStringSubmatch(c.get("/metrics"))
		return outcome != nil || !c.running()
	})
	if !ended {
		c.giveUp(stalled, "continuous purging makes no pass")
	}
	return outcome != nil && strings.HasPrefix(outcome[1], "last_success")
}

// runPurgeJob runs purge with the flags that were put into a job long ago.
func (c *connector) runPurgeJob(p purging, age time.Duration) {
	args := []string{"purge", "--older-than", age.String()}
	switch {
	case p == jobWithBoundary:
		args = append(args, c.earliestBoundary()...)
	case p == jobWithOldName && c.nameInJob != "":
		args = append(args, "--give-up", c.nameInJob)
	}
	c.purged = true
	c.command(args...)
	c.audit()
}

// offeredGiveUps returns the commands with which the operator could give up the rows that purging keeps.
func (c *connector) offeredGiveUps() [][]string {
	return giveUpCommands(c.command("purge", "--older-than", "0s", "--dry-run"))
}

// addGiveUpToJob gives up the rows that a purge keeps, and leaves the last name in the job.
func (c *connector) addGiveUpToJob() {
	c.purged = true
	for _, command := range giveUpCommands(c.command("purge", "--older-than", "0s")) {
		c.command(command...)
		c.nameInJob = flagValue(command, "--give-up")
	}
	c.audit()
}

// lossesShownTo returns the erased events whose loss a purge is about to see. One old row shows the loss of its topic, if
// retention has not touched that since.
func (c *connector) lossesShownTo(age time.Duration) (shown []*event) {
	erased := filter(c.events, func(e *event) bool { return e.inTable && e.settled && e.erased() })
	for _, aggregateType := range c.kafka.types {
		rows := filter(erased, func(e *event) bool { return e.aggregateType == aggregateType })
		anyOld := slices.ContainsFunc(rows, func(e *event) bool {
			keptAnyway := e.leftOut || e.unverified || e.altered() || (e.exposedToGap && c.gapOpen) // so it is not looked for in Kafka
			return e.age >= age && !keptAnyway && e.writtenOff == nil
		})
		if anyOld && !c.kafka.trimmed(c.topicOf(rows[0])) {
			shown = append(shown, rows...)
		}
	}
	return shown
}

func markShown(events []*event) {
	for _, e := range events {
		e.lossShown = true
	}
}

// purgeAge returns the value of a purge's --older-than, or an age that no row has.
func purgeAge(args []string) time.Duration {
	text := flagValue(args, "--older-than")
	if days, err := strconv.Atoi(strings.TrimSuffix(text, "d")); err == nil {
		return time.Duration(days) * day
	}
	if age, err := time.ParseDuration(text); err == nil {
		return age
	}
	return everything.maxAge
}

// settings are a connector's environment, and where that makes it publish.
type settings struct {
	env         map[string]string
	destination destination
}

func (c *connector) settings() settings { return settings{maps.Clone(c.env), c.destination} }

// withSettings runs commands with other settings than the instance's.
func (c *connector) withSettings(other settings, run func()) {
	own := c.settings()
	c.env, c.destination = other.env, other.destination
	c.note("the next command has the earlier settings")
	c.borrowsSettings = true
	run()
	c.borrowsSettings = false
	c.env, c.destination = own.env, own.destination
}
