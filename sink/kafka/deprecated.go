package kafka

import (
	"context"

	"github.com/outboxd/outboxd/preflight"
)

// Rights is the former name of ACLCommands.
//
// Deprecated: Use ACLCommands.
func Rights(c Config) []string { return ACLCommands(c) }

// CheckRights is the former name of CheckACLs.
//
// Deprecated: Use CheckACLs.
func CheckRights(ctx context.Context, cfg Config, id, topic, rights string) preflight.Result {
	return CheckACLs(ctx, cfg, id, topic, rights)
}
