package production

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An operator meets four incidents while the application keeps writing, and runs only the commands that are printed. Only
// the move to a mirror stops the instances. Each ends with every row's event in its topic, and a quiet status and check.
//
//test:tier nightly=mysql
func TestIncidentDrills(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, service)
			d := &drill{pair: &pair{site: s}, app: newHistory(s), prefix: "outbox.event."}
			s.set("OUTBOXD_REJECT_AFTER=5s\n") // a missing topic is awaited for a minute by default
			d.start()
			s.passLastDay()
			d.app.awaitMarked()

			t.Log("A mirror that lacks its end")
			d.failOverToMirror()
			t.Log("A deleted topic")
			d.deleteTopic()
			d.loseLog()
			t.Log("A deleted topic whose recovery is interrupted")
			d.interruptRecovery()
			t.Log("A wrong deploy that is rolled back")
			d.rollBackWrongDeploy()
			d.loseLog()
			t.Log("A broker that has lost records")
			d.loseRecords()
			d.loseLog()
		})
	}
}

// drill is a pair, its application and its operator.
type drill struct {
	*pair
	app    *application
	prefix string // of the topics that consumers read

	mayReorder    bool // the operator has agreed to that
	maxDuplicates int
	commands      int // entered since the first status of the incident
}

// failOverToMirror starts from the warning of `check`. The mirror's topics are in the same cluster.
func (d *drill) failOverToMirror() {
	const mirror = "outbox.event.mirror."
	d.app.startWriting()
	d.app.awaitWritten(eventsPerSecond)
	for _, name := range aggregateTypes {
		harness.CreateTopics(d.t, 6, mirror+name)
		d.copyTopic(d.prefix+name, mirror+name)
	}
	d.app.awaitWritten(2 * eventsPerSecond)
	d.app.awaitMarked()

	d.prefix = mirror
	d.set("OUTBOXD_TOPIC=" + mirror + "{aggregate_type}\n")
	warning := d.enter(0, d.page.Blocks(d.t, "Check", "sh")[0])
	d.stopAsTold(warning)
	findings := d.enter(1, d.printed(warning, "outboxd verify"))
	d.enter(0, d.printed(findings, "outboxd recover"))
	d.start()
	d.expectOver()
}

// rollBackWrongDeploy starts from the alert OutboxdRowsMissing.
func (d *drill) rollBackWrongDeploy() {
	const wrong = "outbox.event.wrong"
	harness.CreateTopics(d.t, 6, wrong)
	d.app.startWriting()
	d.deploy(wrong)
	harness.Eventually(d.t, "events have gone astray", func() bool { return harness.Retained(d.t, wrong) >= 7 })
	expect.Equal(d.t, "outboxd_known_losses after a move onward", d.gauge("outboxd_known_losses"), 0)
	d.deploy(d.prefix + "{aggregate_type}")
	d.app.awaitWritten(eventsPerSecond)
	d.app.awaitMarked()

	harness.Eventually(d.t, "the alert fires", func() bool { return d.gauge("outboxd_known_losses") == 1 })
	d.agreeToReorder(d.findRecovery())
	d.expectOver()
}

// deleteTopic starts from the alert OutboxdParked.
func (d *drill) deleteTopic() {
	recovery := d.begin(d.deleteTopicAndPark(aggregateTypes[0]))
	d.createTopicFor(recovery)
	d.release()
	d.expectOver()
}

// interruptRecovery ends the command twice while it waits for the topic. Neither lets a newer event get there first.
func (d *drill) interruptRecovery() {
	command := d.deleteTopicAndPark(aggregateTypes[1])
	interrupted := d.begin(command)
	d.awaitedCommand(interrupted)
	interrupted.Signal(os.Interrupt)
	expect.Contains(d.t, "the output after Ctrl-C", d.end(2, interrupted), "Nothing was changed")
	d.awaitRoles()

	killed := d.begin(command)
	create := d.awaitedCommand(killed)
	killed.Kill()
	d.pasteAsAdministrator(create)
	harness.Eventually(d.t, "the pair is held", func() bool { return d.active.Status()["state"] == "held" })
	d.commands = 0
	d.enter(0, d.printed(d.status(), "outboxd recover"))
	d.release()
	d.expectOver()
}

// deleteTopicAndPark returns the recovery that is advised once the topic's events are being parked.
func (d *drill) deleteTopicAndPark(aggregateType string) string {
	d.app.startWriting()
	harness.DeleteTopic(d.t, d.prefix+aggregateType)
	harness.Eventually(d.t, "the alert fires", func() bool { return d.gauge("outboxd_parked_events") >= eventsPerSecond })
	d.maxDuplicates += 2 * (d.app.writer.Committed() + eventsPerSecond) // two sessions end with events in flight
	return d.findRecovery()
}

// awaitedCommand returns the command that a recovery waits for an administrator to run. outboxd's user may not create topics.
func (d *drill) awaitedCommand(recovery *harness.Process) string {
	d.t.Helper()
	recovery.WaitLog(d.t, "kafka-topics.sh", 0)
	return d.printed(recovery.Log(), "kafka-topics.sh")
}

func (d *drill) createTopicFor(recovery *harness.Process) {
	d.t.Helper()
	d.pasteAsAdministrator(d.awaitedCommand(recovery))
	d.end(0, recovery)
}

func (d *drill) pasteAsAdministrator(command string) {
	d.t.Helper()
	d.commands++
	d.paste(strings.ReplaceAll(command, "--bootstrap-server", "--command-config admin.properties --bootstrap-server"))
}

// release follows the status, which must advise nothing else.
func (d *drill) release() {
	d.t.Helper()
	d.awaitRoles()
	d.enter(0, d.printed(d.status(), "outboxd parked release"))
}

// loseRecords starts from the alert OutboxdRowsMissing. The broker comes back without the end of a topic's files, as after
// a power failure or an unclean election.
func (d *drill) loseRecords() {
	topic := d.prefix + aggregateTypes[0]
	harness.AllowLoss(topic)
	data := strings.TrimSpace(harness.Ctl(d.t, "data", broker))
	segments, err := filepath.Glob(filepath.Join(data, topic+"-?", "*.log"))
	require.NoError(d.t, "list the segments", err)
	sizes := map[string]int64{}
	for _, segment := range segments {
		info, err := os.Stat(segment)
		require.NoError(d.t, "read a segment's size", err)
		sizes[segment] = info.Size()
	}
	d.app.startWriting()
	d.app.awaitWritten(2 * eventsPerSecond)
	d.app.awaitMarked()

	harness.Ctl(d.t, "stop", broker)
	for segment, size := range sizes {
		require.NoError(d.t, "truncate a segment", os.Truncate(segment, size))
	}
	for _, name := range []string{".kafka_cleanshutdown", "recovery-point-offset-checkpoint"} { // so that it rebuilds its indexes
		require.NoError(d.t, "remove "+name, os.Remove(filepath.Join(data, name)))
	}
	// A restarted broker otherwise gets a short session, and loses its leaderships whenever the machine is busy.
	harness.Setenv(d.t, "OUTBOXD_TEST_KAFKA_SETTINGS", "broker.session.timeout.ms=120000")
	harness.Ctl(d.t, "start", broker)
	d.app.awaitWritten(eventsPerSecond)
	d.app.awaitMarked()
	d.awaitRoles()
	d.maxDuplicates += d.app.writer.Committed()

	harness.Eventually(d.t, "the alert fires", func() bool { return d.gauge("outboxd_known_losses") == 1 })
	d.agreeToReorder(d.findRecovery())
	d.expectOver()
}

// loseLog expects the running pair to recover without an operator.
func (d *drill) loseLog() {
	const recovered = "recovered from a lost position"
	recoveries := func() int { return strings.Count(d.active.Log()+d.standby.Log(), recovered) }
	before := recoveries()
	d.app.startWriting()
	d.enter(0, "outboxd pause --env-file outboxd.env") // so that the log has events which are not published
	d.app.awaitWritten(eventsPerSecond)
	d.db.LosePosition(d.t)
	d.enter(0, "outboxd resume --env-file outboxd.env")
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

// findRecovery runs the status, and then the comparison that it advises. It returns the recovery that this prints.
func (d *drill) findRecovery() string {
	d.t.Helper()
	status := d.status()
	d.commands = 0
	return d.printed(d.enter(1, d.printed(status, "outboxd verify")), "outboxd recover")
}

func (d *drill) start() {
	d.t.Helper()
	d.startBoth(harness.BinaryPath(d.t))
	d.awaitRoles()
}

// deploy restarts the instances one at a time with another topic.
func (d *drill) deploy(topic string) {
	d.t.Helper()
	d.set("OUTBOXD_TOPIC=" + topic + "\n")
	d.standby.Stop(d.t)
	d.standby = d.site.start(harness.BinaryPath(d.t), nil)
	d.standby.WaitReady(d.t)
	d.active.Stop(d.t)
	d.takeOver(harness.BinaryPath(d.t))
}

func (d *drill) copyTopic(from, to string) {
	d.t.Helper()
	var copies []*kgo.Record
	for _, r := range harness.Records(d.t, from) {
		record := &kgo.Record{Topic: to, Partition: r.Partition, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
		}
		copies = append(copies, record)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(d.t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(d.t, "connect the mirror", err)
	defer client.Close()
	require.NoError(d.t, "copy the records", client.ProduceSync(d.t.Context(), copies...).FirstErr())
}

func (d *drill) gauge(name string) float64 {
	value, _ := d.active.Metric(name)
	return value
}

var (
	printedCommand = regexp.MustCompile(`(?m)^ {2,}((?:outboxd |kafka-).*)$`)
	asksToConfirm  = regexp.MustCompile(`^outboxd (recover|purge|parked release|pause|resume)\b`)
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
	if asksToConfirm.MatchString(line) {
		line += " --yes"
	}
	if !strings.HasPrefix(line, "outboxd status") {
		d.commands++
	}
	d.t.Logf("$ %s", strings.TrimSpace(line))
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

func (d *drill) stopAsTold(output string) {
	d.t.Helper()
	if !strings.Contains(strings.Join(strings.Fields(output), " "), "stop every instance") {
		d.t.Fatalf("nothing says to stop every instance:\n%s", output)
	}
	d.standby.Stop(d.t)
	d.active.Stop(d.t)
}

// agreeToReorder runs a recovery that must ask before it reorders events, and then the command that it prints.
func (d *drill) agreeToReorder(command string) {
	d.t.Helper()
	agreed := d.printed(d.enter(2, command), "outboxd recover")
	expect.Contains(d.t, "the printed command", agreed, "--allow-reorder")
	d.enter(0, agreed)
	d.mayReorder = true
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
	rows := d.db.CommittedEvents(d.t, table)
	report := checker.Check(rows, harness.Records(d.t, d.prefix+aggregateTypes[0], d.prefix+aggregateTypes[1]))
	d.t.Log(report.Summary())
	expect.AtMost(d.t, "records without a row", report.Phantom.Count, int(d.app.purged()))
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
