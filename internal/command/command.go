// Package command has what the operator commands share: loading the checkpoint, taking the lease, reporting an
// unreachable server and writing the audit log.
package command

import (
	"context"
	"errors"
	"os"
	"os/user"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Timeout bounds every command except run and verify.
const Timeout = 30 * time.Second

// A broker that has just started briefly has no partition leaders, so a command retries for LoadTimeout.
const (
	LoadTimeout  = 10 * time.Second
	PollInterval = 250 * time.Millisecond
)

// Unreachable turns a temporary error, which `outboxd run` would retry indefinitely, into a command's final error.
// found says what happened, and fix what to do. It returns a *fault.Error, a cancellation or the failure of a
// temporary file unchanged.
func Unreachable(err error, found, fix string) error {
	if err == nil || fault.As(err) != nil || errors.Is(err, context.Canceled) {
		return err
	}
	if errors.As(err, new(interface{ IsLocal() })) {
		return err
	}
	if advertised, ok := errors.AsType[*kafkaconn.AdvertisedError](err); ok {
		fix = advertised.Advice()
	}
	return fault.New(fault.CodeNotReached, fault.ExitFailure, err, found, fault.Text(fix))
}

// What a command says if a server does not respond.
const (
	DatabaseUnreachable = "the database did not respond"
	BrokersUnreachable  = "the brokers did not respond"
	BrokersFix          = "Check that the brokers in OUTBOXD_KAFKA_BROKERS are running and reachable, then try again."
)

// DatabaseError is Unreachable for an error of the database.
func DatabaseError(err error) error {
	return Unreachable(err, DatabaseUnreachable, "Check that the database in OUTBOXD_SOURCE_URL is running and reachable, then try again.")
}

// BrokersError is Unreachable for an error of Kafka.
func BrokersError(err error) error { return Unreachable(err, BrokersUnreachable, BrokersFix) }

// SearchError is Unreachable for the search for state that a changed setting has left behind.
func SearchError(err error) error {
	return Unreachable(err, "could not look for an earlier checkpoint", "Check that the database and the brokers are reachable, then try again.")
}

// TimeoutFor returns the time limit for a command that examines every table. It exceeds Timeout if there may be many
// tenants.
func TimeoutFor(c *config.Config) time.Duration {
	if c.HasPatterns() {
		return 10 * Timeout
	}
	return Timeout
}

// AuditMessage is the message of the entries that Audit logs.
const AuditMessage = "audit"

// Audit logs who changed what, and why.
func Audit(log *zap.Logger, action, object, before, after, reason string) {
	log.Info(AuditMessage,
		zap.String("actor", Actor()),
		zap.String("action", action),
		zap.String("object", object),
		zap.String("before", before),
		zap.String("after", after),
		zap.String("reason", reason))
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
