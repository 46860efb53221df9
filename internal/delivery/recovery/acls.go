package recovery

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
)

// aclObstacles returns the ACLs that a recovery would lack. A dry run shows them only for the topics that have rows.
func aclObstacles(ctx context.Context, c *config.Config) (found []Obstacle, _ error) {
	shortfalls, err := components.EventShortfalls(ctx, c, components.ComparisonACLs)
	for _, s := range shortfalls {
		// Without a topic's settings, an offset that has no record looks like compaction. Each transaction leaves one.
		indispensable := slices.Contains(s.Operations, "Read") || c.Delivery == config.ExactlyOnce
		fix := components.KafkaConn(c).GrantFix(strings.Join(s.Operations, " "), kafkaconn.Topic, s.Names...)
		found = append(found, Obstacle{Found: s.String(), Fix: fix, Certain: s.Certain && indispensable})
	}
	return found, err
}

// deniedTopics returns those of the compared topics on which an operation is known to be denied.
func (r *recoverer) deniedTopics(ctx context.Context, operation string) []string {
	if len(r.topicsRead) == 0 {
		return nil
	}
	permissions, _ := components.KafkaConn(r.cfg).Permissions(ctx, r.topicsRead...) // the next request reports a failure
	return slices.DeleteFunc(slices.Clone(r.topicsRead), func(topic string) bool { return len(permissions[topic].Missing(operation)) == 0 })
}

// requireWriteACL keeps a user who may only read from beginning a recovery, whose events would all be rejected.
// If only some topics are denied, OUTBOXD_ON_REJECT applies as usual.
func (r *recoverer) requireWriteACL(ctx context.Context) error {
	if r.result.Rows.FromTable+r.result.Rows.FromLog == 0 {
		return nil
	}
	denied := r.deniedTopics(ctx, "Write")
	if len(denied) == 0 || len(denied) < len(r.topicsRead) {
		return nil
	}
	return fault.Config(fault.CodeGrantMissing, "Nothing was changed. "+components.KafkaConn(r.cfg).GrantFix("Write", kafkaconn.Topic, denied...), nil,
		"the ACL to write to topic %q is missing", denied[0])
}

// offerSettingsACL adds a fix to a request for a decision about rows that compaction may have removed, if the topics'
// settings could not be read. Other errors are returned unchanged.
func (r *recoverer) offerSettingsACL(ctx context.Context, err error) error {
	if !fault.Is(err, fault.CodeDecisionNeeded) || r.result.Rows.Expired == 0 {
		return err
	}
	denied := r.deniedTopics(ctx, "DescribeConfigs")
	if len(denied) == 0 {
		return err
	}
	decision := fault.As(err)
	decision.Fix = "outboxd may not read the topics' settings, which can rule out compaction. " +
		components.KafkaConn(r.cfg).GrantFix("DescribeConfigs", kafkaconn.Topic, denied...) + " Then try again. " + decision.Fix
	return err
}
