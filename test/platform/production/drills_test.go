package production

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An operator meets four rare incidents while the application keeps writing, and runs only the commands that are printed. Only
// the move to a mirror stops the instances. Each ends with every row's event in its topic, and a quiet status and check.
//
//test:tier nightly
func TestIncidentDrills(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, service)

			t.Log("A mirror that lacks its end")
			d.failOverToMirror()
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

// interruptRecovery ends the command twice while it waits for the topic. Neither lets a newer event get there first.
func (d *drill) interruptRecovery() {
	d.app.startWriting()
	d.deleteTopic(aggregateTypes[1])
	command := d.printed(d.status(), "outboxd recover")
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

// findRecovery runs the status, and then the comparison that it advises. It returns the recovery that this prints.
func (d *drill) findRecovery() string {
	d.t.Helper()
	status := d.status()
	d.commands = 0
	return d.printed(d.enter(1, d.printed(status, "outboxd verify")), "outboxd recover")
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
