package kafkaconn

import (
	"context"
	"slices"
	"strconv"
)

// The topic settings that decide whether an acknowledged record survives the failure of brokers.
const (
	MinInSyncSetting       = "min.insync.replicas"
	UncleanElectionSetting = "unclean.leader.election.enable"
)

// Replication describes how a topic protects the records that it has acknowledged.
type Replication struct {
	Topic           string
	Replicas        int // of the first partition
	MinInSync       int // 0 if the settings cannot be read
	UncleanElection bool
}

// ReplicatedTopics describes those of the topics that exist and have more than one replica.
func (c Cluster) ReplicatedTopics(ctx context.Context, topics []string) ([]Replication, error) {
	conf := c.SaramaConfig(ctx)
	conf.Metadata.Retry.Max = 0 // a topic may not exist yet
	client, err := c.NewClient(conf)
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // no request is pending

	// One request describes all topics, and an error about one of them leaves the others described.
	_ = client.RefreshMetadata(topics...)
	existing, err := client.Topics()
	if err != nil {
		return nil, err
	}
	var all []Replication
	var names []string
	for _, topic := range topics {
		if !slices.Contains(existing, topic) {
			continue
		}
		// If a replica is down, sarama returns an error but also the list.
		if replicas, _ := client.Replicas(topic, 0); len(replicas) > 1 {
			all = append(all, Replication{Topic: topic, Replicas: len(replicas)})
			names = append(names, topic)
		}
	}
	if len(all) == 0 {
		return nil, nil
	}

	settings, err := SettingsOfTopics(ctx, client, names, MinInSyncSetting, UncleanElectionSetting)
	for i := range all {
		values := settings[all[i].Topic].Values
		all[i].MinInSync, _ = strconv.Atoi(values[MinInSyncSetting])
		all[i].UncleanElection = values[UncleanElectionSetting] == "true"
	}
	return all, err
}
