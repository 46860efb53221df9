package command

import (
	"os"
	"os/user"

	"go.uber.org/zap"
)

// Audit logs who changed what, and why.
func Audit(log *zap.Logger, action, object, before, after, reason string) {
	log.Info("audit", zap.String("actor", Actor()), zap.String("action", action),
		zap.String("object", object), zap.String("before", before), zap.String("after", after), zap.String("reason", reason))
}

// Actor returns user@host for the audit log.
func Actor() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}
