package check

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

func TestWeakReplicationIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		topic kafkaconn.Replication
		fix   string // "": no warning
	}{
		"safe":                 {kafkaconn.Replication{Replicas: 3, MinInSync: 2}, ""},
		"no DescribeConfigs":   {kafkaconn.Replication{Replicas: 2}, ""},
		"unclean elections":    {kafkaconn.Replication{Replicas: 3, MinInSync: 2, UncleanElection: true}, "--topic orders --add-config unclean.leader.election.enable=false"},
		"one of three in sync": {kafkaconn.Replication{Replicas: 3, MinInSync: 1}, "--topic orders --add-config min.insync.replicas=2"},
		"one of two in sync":   {kafkaconn.Replication{Replicas: 2, MinInSync: 1}, "Add a third replica"},
	} {
		c.topic.Topic = "orders"
		warnings := replicationWarnings(kafkaconn.Cluster{Brokers: []string{"127.0.0.1:1"}}, []kafkaconn.Replication{c.topic})
		expect.Equal(t, name+": warnings", len(warnings), min(1, len(c.fix)))
		for _, warning := range warnings {
			expect.Contains(t, name+": the fix", strings.Join(warning.Fix, "\n"), c.fix)
		}
	}
}
