package cluster

import (
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The brokers default to three replicas and min.insync.replicas=2.
func TestCreatedTopicsUseConfiguredReplicationFactor(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		t.Run(strconv.Itoa(replicas), func(t *testing.T) {
			o := harness.NewOutbox(t, "postgres", 1)
			dead := harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, dead)
			o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", dead
			o.Env["OUTBOXD_KAFKA_TOPIC_REPLICATION"] = strconv.Itoa(replicas)
			out := o.Run(t, 0, "setup", "--dry-run")
			if n := strings.Count(out, "--replication-factor "+strconv.Itoa(replicas)); n < 2 || n != strings.Count(out, " --create ") {
				t.Errorf("a printed command lacks the replication factor:\n%s", out)
			}
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 10)
			o.Finish(t, p, "replication set", 0)
			for _, topic := range []string{dead, strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:")} {
				if got := len(describe(t, topic).Partitions[0].Replicas); got != replicas {
					t.Fatalf("topic %s has %d replicas, want %d", topic, got, replicas)
				}
				harness.Eventually(t, "check warns if and only if there is one replica", func() bool {
					return strings.Contains(o.Run(t, 0, "check"), strconv.Quote(topic)+" has one replica") == (replicas == 1)
				})
			}
		})
	}
}
