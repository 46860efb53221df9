package production

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An operator meets three incidents while the application keeps writing, and runs only the commands that are printed.
// Each ends with every row's event in its topic, and a quiet status.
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
			t.Log("A wrong deploy that is rolled back")
			d.rollBackWrongDeploy()
			t.Log("A deleted topic")
			d.deleteTopic()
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
	findings := d.enter(1, d.printed(d.status(), "outboxd verify"))
	d.stopAsTold(findings)
	d.agreeToReorder(d.printed(findings, "outboxd recover"))
	d.start()
	d.expectOver()
}

// deleteTopic starts from the alert OutboxdParked.
func (d *drill) deleteTopic() {
	d.app.startWriting()
	harness.DeleteTopic(d.t, d.prefix+aggregateTypes[0])

	harness.Eventually(d.t, "the alert fires", func() bool { return d.gauge("outboxd_parked_events") >= eventsPerSecond })
	findings := d.enter(1, d.printed(d.status(), "outboxd verify"))
	d.stopAsTold(findings)
	denial := d.enter(2, d.printed(findings, "outboxd setup")) // outboxd's user may not create topics
	d.paste(strings.ReplaceAll(d.printed(denial, "kafka-topics.sh"), "--bootstrap-server", "--command-config admin.properties --bootstrap-server"))
	d.agreeToReorder(commandsIn(findings)[1])
	d.start()

	advice := commandsIn(d.status())
	release := slices.IndexFunc(advice, func(command string) bool { return strings.HasPrefix(command, "outboxd parked release") })
	if release < 0 {
		d.t.Fatalf("the status does not advise a release: %q", advice)
	}
	d.enter(0, advice[release])
	d.maxDuplicates = 2 * (d.app.writer.Committed() + eventsPerSecond) // two sessions end with events in flight
	d.expectOver()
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
	asksToConfirm  = regexp.MustCompile(`^outboxd (recover|purge|parked release)\b`)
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
	if asksToConfirm.MatchString(line) {
		line += " --yes"
	}
	env := map[string]string{"OUTBOXD_LOG_FORMAT": "console", "OUTBOXD_HTTP_ADDR": strings.TrimPrefix(d.active.HTTP, "http://")}
	p := d.command(harness.BinaryPath(d.t), line, env)
	code := p.Wait(d.t)
	output := p.Stdout() + p.Log()
	d.t.Logf("$ %s\n%s", strings.TrimSpace(line), output)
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
}
