package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// deniedTopics returns those of the compared topics on which an operation is known to be denied.
func (r *recoverer) deniedTopics(ctx context.Context, operation string) []string {
	if len(r.topicsRead) == 0 {
		return nil
	}
	// After an error nothing is known to be denied. The next request to Kafka reports the failure.
	permissions, _ := r.ACLs.Permissions(ctx, r.topicsRead...)
	allowed := func(topic string) bool { return len(permissions[topic].Missing(operation)) == 0 }
	return slices.DeleteFunc(slices.Clone(r.topicsRead), allowed)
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
	return message.Config(fault.CodeGrantMissing, nil, fmt.Sprintf("the ACL to write to topic %q is missing", denied[0]),
		nothingChanged, r.ACLs.GrantFix("Write", kafkaconn.Topic, denied...))
}

// offerSettingsACL returns err, and may change its fix in place. That happens if the recovery has stopped for the
// operator's decision, and some rows lack a record that compaction may have removed. If the DescribeConfigs ACL is
// missing, granting it may rule out compaction, so the fix then suggests that first.
func (r *recoverer) offerSettingsACL(ctx context.Context, err error) error {
	if !fault.Is(err, fault.CodeDecisionNeeded) || r.result.Rows.Expired == 0 {
		return err
	}
	denied := r.deniedTopics(ctx, "DescribeConfigs")
	if len(denied) == 0 {
		return err
	}
	decision := fault.As(err)
	message.SetFix(decision,
		advice.Detail("outboxd may not read the topics' settings, which can rule out compaction."),
		r.ACLs.GrantFix("DescribeConfigs", kafkaconn.Topic, denied...),
		advice.Do("Then try again."),
		message.Fix(decision))
	return err
}
