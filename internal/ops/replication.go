package ops

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

const replicationCheck = "kafka.replication"

// singleReplica warns of a topic that has one replica, although the cluster could hold more.
func singleReplica(name string, t kafka.Topic) []preflight.Result {
	if t.Replicas != 1 || t.Brokers < 2 {
		return nil
	}
	return []preflight.Result{{
		Status: preflight.Warn,
		ID:     replicationCheck,
		Found: fmt.Sprintf("topic %q has one replica in a cluster of %d brokers: one failed disk loses its records",
			name, t.Brokers),
		Fix: []string{fmt.Sprintf("Add replicas with Kafka's partition reassignment tool; do not recreate the topic. "+
			"For new topics, set OUTBOXD_KAFKA_TOPIC_REPLICATION=%d.", min(t.Brokers, 3))},
	}}
}

// weakReplication warns of the settings under which replicated topics can lose records that they have acknowledged.
// It returns nothing for a topic whose settings cannot be read.
func weakReplication(ctx context.Context, cluster kafkaconn.Cluster, topics []string) []preflight.Result {
	if len(topics) == 0 || cluster.EventHubs() { // Event Hubs replicates below the Kafka protocol
		return nil
	}
	replicated, _ := cluster.ReplicatedTopics(ctx, topics) // other checks report unreachable brokers
	return replicationWarnings(cluster, replicated)
}

func replicationWarnings(cluster kafkaconn.Cluster, replicated []kafkaconn.Replication) (warnings []preflight.Result) {
	var unclean, oneInSync []string
	var advice string
	for _, t := range replicated {
		if t.UncleanElection {
			unclean = append(unclean, t.Topic)
		}
		if t.MinInSync == 1 {
			oneInSync = append(oneInSync, t.Topic)
			if t.Replicas == 2 {
				advice = "Add a third replica first, with Kafka's partition reassignment tool. With two, publishing would wait whenever one is down."
			}
		}
	}
	if len(unclean) > 0 {
		warnings = append(warnings, settingWarning(cluster, unclean,
			kafkaconn.UncleanElectionSetting+"=true, so a replica that lacks acknowledged records can become the leader, and Kafka then loses them",
			kafkaconn.UncleanElectionSetting+"=false"))
	}
	if len(oneInSync) > 0 {
		warning := settingWarning(cluster, oneInSync,
			kafkaconn.MinInSyncSetting+"=1, so Kafka acknowledges records that only one broker has, and loses them if that broker fails",
			kafkaconn.MinInSyncSetting+"=2")
		if advice != "" {
			warning.Fix = append([]string{advice}, warning.Fix...)
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

// settingWarning returns one warning for all topics that have a risky setting, with a command for each.
func settingWarning(cluster kafkaconn.Cluster, topics []string, risk, safeSetting string) preflight.Result {
	subject := fmt.Sprintf("topic %q has", topics[0])
	if len(topics) > 1 {
		subject = "the topics " + strings.Join(topics, ", ") + " have"
	}
	r := preflight.Result{Status: preflight.Warn, ID: replicationCheck, Found: subject + " " + risk}
	for _, topic := range topics {
		r.Fix = append(r.Fix, cluster.AlterCommand(topic, safeSetting))
	}
	r.Fix = append(r.Fix, "For new topics, make "+safeSetting+" the brokers' default.")
	return r
}
