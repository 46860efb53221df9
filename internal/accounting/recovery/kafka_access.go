package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// deniedTopics returns those of the compared topics on which an operation is known to be denied.
func deniedTopics(ctx context.Context, acls kafkaconn.Cluster, g *gap, operation string) []string {
	if len(g.topics) == 0 {
		return nil
	}
	// After an error nothing is known to be denied. The next request to Kafka reports the failure.
	permissions, _ := acls.Permissions(ctx, g.topics...)
	allowed := func(topic string) bool { return len(permissions[topic].Missing(operation)) == 0 }
	return slices.DeleteFunc(slices.Clone(g.topics), allowed)
}

// requireWriteACL keeps a user who may only read from beginning a recovery, whose events would all be rejected.
// If only some topics are denied, OUTBOXD_ON_REJECT applies as usual.
func requireWriteACL(ctx context.Context, acls kafkaconn.Cluster, g *gap) error {
	if g.selector.Counts.toPublish() == 0 {
		return nil
	}
	denied := deniedTopics(ctx, acls, g, "Write")
	if len(denied) == 0 || len(denied) < len(g.topics) {
		return nil
	}
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil, fmt.Sprintf("the ACL to write to topic %q is missing", denied[0]),
		nothingChanged, acls.GrantFix("Write", kafkaconn.Topic, denied...))
}

// offerSettingsACL returns err, and may change its fix in place. That happens if the recovery has stopped for the
// operator's decision, and some rows lack a record that compaction may have removed. If the DescribeConfigs ACL is
// missing, granting it may rule out compaction, so the fix then suggests that first.
func offerSettingsACL(ctx context.Context, acls kafkaconn.Cluster, g *gap, err error) error {
	if !fault.Is(err, fault.CodeDecisionNeeded) || g.selector.Counts.Expired == 0 {
		return err
	}
	denied := deniedTopics(ctx, acls, g, "DescribeConfigs")
	if len(denied) == 0 {
		return err
	}
	decision := fault.As(err)
	decision.SetFix(
		fault.Detail("outboxd may not read the topics' settings, which can rule out compaction."),
		acls.GrantFix("DescribeConfigs", kafkaconn.Topic, denied...),
		fault.Do("Then try again."),
		decision.Fix.Advice())
	return err
}
