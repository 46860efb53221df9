package production

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// drill is a pair, its application and its operator.
type drill struct {
	*pair
	app    *application
	prefix string // of the topics that consumers read

	mayReorder    bool // the operator has agreed to that
	maxDuplicates int
	commands      int // entered since the first status of the incident

	excused map[string]bool // the ids of rows that the topics need not have, such as skipped ones
	undone  int             // at most this many rows were erased, or undone by a restore
	onSix   map[string]bool // the ids that were published before their topic got more partitions
}

// newDrill returns once the pair has published the table's history.
func newDrill(t *testing.T, service string) *drill {
	t.Helper()
	s := newSite(t, service)
	d := &drill{pair: &pair{site: s}, app: newHistory(s), prefix: "outbox.event.", excused: map[string]bool{}}
	s.set("OUTBOXD_REJECT_AFTER=5s\n") // a missing topic is awaited for a minute by default
	d.start()
	s.passLastDay()
	d.app.awaitMarked()
	return d
}

func (d *drill) start() {
	d.t.Helper()
	d.startBoth(harness.BinaryPath(d.t))
	d.awaitRoles()
}

// deleteTopic returns once the topic's events are being parked, which fires the alert OutboxdParked.
func (d *drill) deleteTopic(aggregateType string) {
	harness.DeleteTopic(d.t, d.prefix+aggregateType)
	harness.Eventually(d.t, "the alert fires", func() bool { return d.gauge("outboxd_parked_events") >= eventsPerSecond })
	d.maxDuplicates += 2 * (d.app.writer.Committed() + eventsPerSecond) // two sessions end with events in flight
}

// awaitedCommand returns the command that a recovery waits for an administrator to run. outboxd's user may not create topics.
func (d *drill) awaitedCommand(recovery *harness.Process) string {
	d.t.Helper()
	recovery.WaitLog(d.t, "kafka-topics.sh", 0)
	return d.printed(recovery.Log(), "kafka-topics.sh")
}

func (d *drill) pasteAsAdministrator(command string) {
	d.t.Helper()
	d.commands++
	d.paste(strings.ReplaceAll(command, "--bootstrap-server", "--command-config admin.properties --bootstrap-server"))
}

// loseLog expects the running pair to recover without an operator.
func (d *drill) loseLog() {
	const recovered = "recovered from a lost position"
	recoveries := func() int { return strings.Count(d.active.Log()+d.standby.Log(), recovered) }
	before := recoveries()
	d.app.startWriting()
	d.enter(0, "outboxd pause") // so that the log has events which are not published
	d.app.awaitWritten(eventsPerSecond)
	d.db.LosePosition(d.t)
	d.enter(0, "outboxd resume")
	harness.Eventually(d.t, "an instance has recovered", func() bool {
		for _, i := range []*instance{d.active, d.standby} {
			if status := i.Status(); status["state"] == "held" {
				d.t.Fatalf("the recovery needs an operator: %v", status["sentence"])
			}
		}
		return recoveries() > before
	})
	d.commands = 0
	d.expectOver()
}

func (d *drill) gauge(name string) float64 {
	value, _ := d.active.Metric(name)
	return value
}

const envFile = " --env-file outboxd.env"

var (
	printedCommand = regexp.MustCompile(`(?m)^ {2,}((?:outboxd |kafka-).*)$`)
	asksToConfirm  = regexp.MustCompile(`^outboxd (recover|replay|purge|parked release|pause|resume)\b`)
)

func commandsIn(output string) (commands []string) {
	for _, match := range printedCommand.FindAllStringSubmatch(output, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

// printed returns the first command in an output, which must begin with want.
func (d *drill) printed(output, want string) string {
	d.t.Helper()
	commands := commandsIn(output)
	if len(commands) == 0 || !strings.HasPrefix(commands[0], want) {
		d.t.Fatalf("the first command is not %s:\n%s", want, output)
	}
	return commands[0]
}

// enter runs a command on the active instance's host, answers yes if it asks, and returns all that it prints.
func (d *drill) enter(exit int, line string) string {
	d.t.Helper()
	return d.end(exit, d.begin(line))
}

// begin is the first half of enter.
func (d *drill) begin(line string) *harness.Process {
	d.t.Helper()
	line = strings.TrimSpace(line)
	if asksToConfirm.MatchString(line) && !strings.Contains(line, " --yes") {
		line += " --yes"
	}
	if !strings.Contains(line, envFile) {
		line += envFile
	}
	if !strings.HasPrefix(line, "outboxd status") {
		d.commands++
	}
	d.t.Logf("$ %s", line)
	env := map[string]string{"OUTBOXD_LOG_FORMAT": "console", "OUTBOXD_HTTP_ADDR": strings.TrimPrefix(d.active.HTTP, "http://")}
	return d.command(harness.BinaryPath(d.t), line, env)
}

func (d *drill) end(exit int, p *harness.Process) string {
	d.t.Helper()
	code := p.Wait(d.t)
	output := p.Stdout() + p.Log()
	d.t.Log(output)
	if code != exit {
		d.t.Fatalf("exit code %d, want %d", code, exit)
	}
	return output
}

// status runs what the page says to run when an alert fires.
func (d *drill) status() string {
	d.t.Helper()
	return d.enter(0, d.page.Blocks(d.t, "First start", "sh")[1])
}

func (d *drill) records() []checker.Record {
	return harness.Records(d.t, d.prefix+aggregateTypes[0], d.prefix+aggregateTypes[1])
}

// expectOver compares the rows with the topics once the application has paused, and expects no further advice.
func (d *drill) expectOver() {
	d.t.Helper()
	expect.AtMost(d.t, "commands after the status", d.commands, 4)
	d.awaitRoles()
	d.app.awaitWritten(eventsPerSecond)
	d.app.stopWriting()
	d.app.awaitMarked()
	table := checker.Outbox
	table.Topic = d.prefix
	rows := slices.DeleteFunc(d.db.CommittedEvents(d.t, table), func(e checker.Event) bool { return d.excused[string(e.ID)] })
	records := d.records()
	for i := range records {
		if d.onSix[string(records[i].ID())] {
			records[i].Partitions = 6
		}
	}
	report := checker.Check(rows, records)
	d.t.Log(report.Summary())
	expect.AtMost(d.t, "records without a row", report.Phantom.Count, int(d.app.purged())+d.undone)
	report.Phantom = checker.Finding{}
	if d.mayReorder {
		report.Inversions = checker.Finding{}
	}
	checker.Require(d.t, report, d.maxDuplicates)

	harness.Eventually(d.t, "the status is quiet", func() bool { return d.active.Status()["headline"] == "Caught up with the database." })
	expect.Equal(d.t, "commands in the status", len(commandsIn(d.status())), 0)
	expect.Equal(d.t, "outboxd_known_losses", d.gauge("outboxd_known_losses"), 0)
	d.run(d.page.Blocks(d.t, "Check", "sh")[0], nil)
}
