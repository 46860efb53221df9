package accounting

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

// A broker crashes, and loses the end of its logs. Its partitions get new leader epochs, so the next takeover writes the
// last transaction's marker again, at the offset of the event that is lost.
//
//test:tier nightly
func TestRepairMarkerHidesNoLoss(t *testing.T) {
	t.Parallel()
	const repairing = "writing them again"
	harness.Disposable(t, "kafka")
	newConnector := func() *eventTopic {
		f := e2e.NewFixture(t, e2e.On("postgres")).ExactlyOnce().AllowPurge()
		f.Topics = f.Topics[:1]
		f.CreateTopic(f.Topics[0], 1, keepsOldRecords)
		f.EnableCommands()
		return &eventTopic{Fixture: f, name: f.Topics[0]}
	}
	restarted, killed, recovered, healthy := newConnector(), newConnector(), newConnector(), newConnector()
	all := []*eventTopic{restarted, killed, recovered, healthy}
	for _, f := range all {
		p := f.StartActive()
		for events := 1; events <= 2; events++ {
			f.commitKeys("key-", 1, longAgo)
			harness.Eventually(t, "the event has its marker", func() bool { return harness.Retained(t, f.name) == 2*events })
		}
		if f == killed { // a paused instance takes over, and commits nothing
			f.Run(0, "pause", "--yes", "--reason", "test")
		}
		p.Stop(t)
	}

	harness.Ctl(t, "kill", "kafka")
	data := strings.TrimSpace(harness.Ctl(t, "data", "kafka"))
	for _, f := range []*eventTopic{restarted, killed, recovered} {
		harness.AllowLoss(f.name)
		keepBatches(t, data, f.name, 2)
	}
	keepBatches(t, data, healthy.name, 3) // it loses only the marker
	harness.Ctl(t, "start", "kafka")

	p := healthy.StartActive()
	p.WaitLog(t, repairing, 0)
	purging{Fixture: healthy.Fixture}.requireQuiet(p)
	p.Stop(t)
	healthy.Verify(0)

	p = killed.Start()
	killed.WaitState(p, "paused")
	p.Kill()
	require.Equal(t, "offsets after the repair", harness.Retained(t, killed.name), 3)
	p = killed.Start()
	killed.WaitState(p, "paused")
	killed.Run(0, "resume", "--yes")
	killed.WaitMetric(p, lossGauge, 1)
	p.Stop(t)

	p = restarted.StartActive()
	restarted.WaitMetric(p, lossGauge, 1)
	p.Stop(t)

	harness.DeleteRecords(t, recovered.name)
	recovered.RunProcess(2, "recover", "--yes") // it takes over, and then asks about the expired records
	require.Equal(t, "offsets of the repair by recover", harness.Retained(t, recovered.name), 1)

	for _, f := range []*eventTopic{restarted, killed, recovered} {
		harness.DeleteRecords(t, f.name)
		f.RequirePurge(0, e2e.RowCounts{"missing": 2})
		f.RecoverAsAdvised(f.RunProcess(1, "verify"))
		f.RequireRecords(2)
		f.Verify(0)
		purging{Fixture: f.Fixture}.requireQuietUntilStopped()
		expect.Equal(t, "a break is open after the recovery", stored.Load(t, f.Env).HasBreak, false)
	}
}

// keepBatches cuts the log of a topic's only partition after its first n record batches. The broker must be down.
func keepBatches(t *testing.T, data, topic string, n int) {
	t.Helper()
	path := filepath.Join(data, topic+"-0", "00000000000000000000.log")
	segment, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	size := 0
	for range n { // a batch begins with its offset in 8 bytes, and the length of the rest in 4
		size += 12 + int(binary.BigEndian.Uint32(segment[size+8:]))
	}
	if err := os.Truncate(path, int64(size)); err != nil {
		t.Fatal(err)
	}
}
