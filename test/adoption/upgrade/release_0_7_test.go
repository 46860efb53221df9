package upgrade

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Once retention has passed, only the note that the release has written shows that the rows were not delivered.
func TestLossNoteIsHandedOver(t *testing.T) {
	setups := rotation{{{service: "mariadb", mode: topicCheckpoint}, {service: "postgres", mode: fileCheckpoint}}}
	forEachTurnOf(t, withLossNote, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		o.recreateTopics()
		o.purge(c.released, map[string]int{"delivered": 3})

		o.deliverNew(c.current)
		harness.DeleteRecords(t, o.Topics...)
		o.purgeMissing(map[string]int{"delivered": 3})
		o.giveUp(1)
		o.purge(c.released, map[string]int{})
	})
}

// The note does not say why the release has found a row missing, so only an operator can tell that it was wrong.
func TestFalseLossOfAReleaseStaysUntilItIsGivenUp(t *testing.T) {
	setups := rotation{{{service: "mariadb", mode: topicCheckpoint}, {service: "mariadb", mode: fileCheckpoint}}}
	forEachTurnOf(t, withFalseLosses, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.commitDaysAgo(3, 600) // so that each partition begins on that day
		o.commitDaysAgo(1, 60)
		p := o.start(c.released)
		o.Tail.WaitRecords(t, 660)
		p.Stop(t)
		o.addPartitionAndExpireFirst()

		o.offline(c.current, 0, "verify")
		o.offline(c.released, 0, "purge", "--older-than", "0s", "--yes")
		kept := o.rows()
		if len(kept) == 0 {
			t.Fatal("the release has kept no row")
		}

		p = o.start(c.current)
		p.WaitActive(t)
		p.Stop(t)
		o.purgeMissing(kept)
		failed := o.offline(c.current, 1, "verify")
		giveUp := regexp.MustCompile(`outboxd (purge [-\w ]*--give-up [-\w]+)`).FindStringSubmatch(failed.Log())
		if giveUp == nil {
			t.Fatalf("verify prints no command that gives the rows up:\n%s", failed.Log())
		}
		records := len(harness.Records(t, o.Topics...))
		o.offline(c.current, 0, append(strings.Fields(giveUp[1]), "--yes")...)
		o.offline(c.current, 0, "verify")
		o.purge(c.current, map[string]int{})
		expect.Equal(t, "records", len(harness.Records(t, o.Topics...)), records)
	})
}

// commitDaysAgo commits an event for each of n keys, with a past creation time and commit time. It needs MariaDB.
func (o *trackedOutbox) commitDaysAgo(days, n int) {
	o.t.Helper()
	o.seq++
	o.exec(fmt.Sprintf(`SET STATEMENT timestamp = %d FOR INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', seq, 'created', '{"seq": %d}' FROM seq_1_to_%d`, time.Now().AddDate(0, 0, -days).Unix(), o.Type(), o.seq, n))
}

// addPartitionAndExpireFirst gives the topic a fourth partition, and deletes the records of the first.
func (o *trackedOutbox) addPartitionAndExpireFirst() {
	t, topic := o.t, o.Topics[0]
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(t, "connect", err)
	defer client.Close()
	admin := kadm.NewClient(client)
	_, err = admin.UpdatePartitions(t.Context(), 4, topic)
	require.NoError(t, "add a partition", err)
	var ends kadm.ListedOffsets
	harness.Eventually(t, "the new partition has a log", func() bool {
		ends, err = admin.ListEndOffsets(t.Context(), topic)
		return err == nil && len(ends[topic]) == 4 && ends.Error() == nil
	})
	deleted, err := admin.DeleteRecords(t.Context(), kadm.Offsets{topic: {0: ends.Offsets()[topic][0]}})
	require.NoError(t, "delete records", errors.Join(err, deleted.Error()))
}
