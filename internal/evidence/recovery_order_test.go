package evidence_test

import (
	"fmt"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// beginRecovery replaces the connector's engine by that of a recovery, which finds partition 0 with these offsets.
func beginRecovery(start, end int64, reordersLog bool) step {
	return func(c *connector) {
		state, topic := c.state(), c.settings.Place
		state.Apply(evidence.Recovering{
			Topics: []string{topic}, Partitions: []evidence.PartitionRange{{Topic: topic, Start: start, End: end}}, ReordersLog: reordersLog,
		})
		state.SaveTo(&c.saved, nil)
		c.recorder.Close()
		c.recorder = evidence.NewRecorder(evidence.RecorderConfig{Counted: c.counted, Today: c.today(), Log: zap.NewNop(), Recovering: true})
		c.recorder.Load(c.saved, false)
		c.resume()
	}
}

func reachLog(c *connector) {
	rows := c.write("1", 0)
	rows[0].Tx = &source.Tx{}
	c.recorder.Count(c.t.Context(), rows, c.at())
}

func releaseRecovered(from, to int64) step {
	return func(c *connector) {
		c.recorder.ReleasingRecovered(true)
		acknowledge(0, from, to)(c)
		c.recorder.ReleasingRecovered(false)
	}
}

func manyReleases(c *connector) {
	for i := range int64(1000) {
		releaseRecovered(100+2*i, 101+2*i)(c)
		acknowledge(0, 101+2*i, 102+2*i)(c)
	}
}

// The partition has the offsets 0 and 1 at first.
func TestWhichRecordsARecoveryHasWritten(t *testing.T) {
	t.Parallel()
	begin := beginRecovery(0, 2, false)
	recovered := func(c *connector) { c.do(begin, acknowledge(0, 2, 4), restart) }
	for _, tc := range []statusCase{
		{"an instance follows it", serial, history{recovered, acknowledge(0, 4, 6)}, "[2 3]"},
		{"it goes on with the log", serial, history{begin, acknowledge(0, 2, 4), reachLog, acknowledge(0, 4, 6), restart}, "[2 3]"},
		{"it reorders the log too", serial, history{beginRecovery(0, 2, true), acknowledge(0, 2, 4), reachLog, acknowledge(0, 4, 6), restart}, "[2 3 4 5]"},
		{"it is killed before a save", serial, history{begin}, "[2 3 4 5 6 7]"},
		{"the next attempt finds those records", serial, history{begin, beginRecovery(0, 5, false), acknowledge(0, 5, 6), restart}, "[2 3 4 5]"},
		{"a second one follows", serial, history{recovered, beginRecovery(0, 6, false), acknowledge(0, 6, 7), restart}, "[2 3 6]"},
		{"the records have expired by then", serial, history{recovered, beginRecovery(4, 6, false), restart}, "[]"},
		{"it has parked events", serial, history{releaseRecovered(2, 3), releaseRecovered(4, 5), acknowledge(0, 5, 6), releaseRecovered(6, 7)}, "[2 3 4 6]"},
		{"the topic loses a record", serial, history{recovered, acknowledge(0, 3, 6)}, "[2]"},
		{"the connector comes back from another topic", serial, history{recovered, moveTo("b"), moveTo("a")}, "[2 3]"},
		{"it moves to another cluster", serial, history{recovered, useCluster("y"), restart}, "[]"},
		{"the newer ones take all the room", serial, history{recovered, acknowledge(0, 4, 100), manyReleases}, "[]"},
	} {
		scenario(t, tc.name, tc.shape, append(history{onKafka, acknowledge(0, 0, 2)}, tc.history...), func(t *testing.T, c *connector) {
			r := c.newRecovery(plan{})
			var written []int64
			for offset := range int64(8) {
				if r.WasWrittenByRecovery(c.settings.Place, 0, offset) {
					written = append(written, offset)
				}
			}
			expect.Equal(t, "offsets", fmt.Sprint(written), tc.want)
			expect.AtMost(t, "stored bytes", len(c.saved.Offsets), 33<<10)
		})
	}
}
