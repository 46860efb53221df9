package check

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// anyLabel is shown by every instance that labels its lease. Commands do not.
	anyLabel = "settings"
	// lenderLabel is for the recover command of 0.9.0, which compares the publishingLabels only if the holder shows it.
	lenderLabel = "lends the lease"
)

// LeaseLabels returns the labels by which a standby recognizes the settings that it shares with the active instance;
// see database.HeldLabels. Each has the settings on which one kind of check depends, and no secret.
//
// Two releases must spell a label alike, or an upgrade counts as a change of those settings. Some labels print
// whole structs, so a new field of those, like any new setting, must go into a new label.
func LeaseLabels(c *config.Config) []string {
	labels := []string{anyLabel, lenderLabel, sourceLabel(c), stateLabel(c), deadLetterLabel(c)}
	for _, group := range publishingLabels(c) {
		labels = append(labels, group.label)
	}
	if principal, known := principalLabel(c); known {
		labels = append(labels, principal)
	}
	for _, e := range routing.EventSettings(c) {
		labels = append(labels, topicLabel(c, e))
	}
	slices.Sort(labels)
	return slices.Compact(labels)
}

type namedLabel struct{ label, settings string }

// publishingLabels have the settings that a recovery must share with the active instance, so that its events are like
// that one's. They have no address of a broker, which may differ between hosts.
func publishingLabels(c *config.Config) []namedLabel {
	tables := make([]string, len(c.Tables))
	for i, t := range c.Tables {
		tables[i] = t.String()
	}
	slices.Sort(tables)
	return []namedLabel{
		{fmt.Sprintln("tables", tables), "OUTBOXD_TABLES"},
		{fmt.Sprintln("partitioner", c.Kafka.Partitioner), "OUTBOXD_KAFKA_PARTITIONER"},
		{fmt.Sprintln("delivery", c.Delivery, c.Parks(), c.DeadLetterTopic), "OUTBOXD_DELIVERY, OUTBOXD_ON_REJECT or OUTBOXD_DEAD_LETTER_TOPIC"},
		{recordsLabel(c), "the records' columns, filter, formats or size"},
		{formatLabel(c), "the records' headers or values"},
	}
}

// HolderDiffers names the settings with which the holder of the lease publishes other records than c would, or returns "".
// It is also "" if no instance holds the lease.
func HolderDiffers(ctx context.Context, c *config.Config, db database.Checker) (string, error) {
	held, err := db.HeldLabels(ctx, LeaseLabels(c))
	if !slices.Contains(held, anyLabel) {
		return "", err
	}
	for _, group := range publishingLabels(c) {
		if !slices.Contains(held, group.label) {
			return group.settings, nil
		}
	}
	return "", nil
}

// sourceLabel has the settings that decide whose privileges apply in the database.
func sourceLabel(c *config.Config) string {
	return fmt.Sprintln("source", c.Source.MaskedURL, c.Source.User)
}

// topicLabel has the settings that decide which topics e's events need.
func topicLabel(c *config.Config, e config.Event) string {
	return fmt.Sprintln("topic", c.Sink, c.Kafka.Brokers, c.Kafka.CreateTopics,
		e.Topic, e.Route, e.Columns.AggregateType, e.Columns.EventType)
}

// recordsLabel and formatLabel have the settings that decide whether a row can become a record.
func recordsLabel(c *config.Config) string {
	label := fmt.Sprintln("records", c.Kafka.MaxMessageBytes, c.Registry.URLs)
	for _, e := range routing.EventSettings(c) {
		label += fmt.Sprintln(e.Columns, e.Placement, e.Filter, e.PayloadFormat, e.Schema, e.KeyFormat, e.OnNullKey)
	}
	return label
}

func formatLabel(c *config.Config) string {
	label := fmt.Sprintln("format")
	for _, e := range routing.EventSettings(c) {
		label += fmt.Sprintln(e.Headers, e.HeaderFormat, e.OnMissingColumn, e.ExpandJSON, e.TombstoneOnEmpty, e.TimestampZone)
	}
	return label
}

// stateLabel has the settings that decide which ACLs the checkpoint and the producer need.
func stateLabel(c *config.Config) string {
	return fmt.Sprintln("state", c.Sink, c.Kafka.Brokers, c.Delivery, c.Checkpoint.Topic)
}

func deadLetterLabel(c *config.Config) string {
	return fmt.Sprintln("dead letters", c.Parks(), c.Kafka.Brokers, c.DeadLetterTopic, c.AutoSetup)
}

// principalLabel has the settings that decide whose ACLs apply. With IAM or a token file, they do not show that.
func principalLabel(c *config.Config) (label string, known bool) {
	s := &c.Kafka.Security
	if s.Mechanism == config.MSKIAM || s.OAuth.TokenFile != "" {
		return "", false
	}
	var subject []byte
	if s.Mechanism == "" && s.CertFile != "" {
		cert, err := boundedfile.KeyPair(s.CertFile, s.KeyFile)
		if err != nil || cert.Leaf == nil {
			return "", false
		}
		subject = cert.Leaf.RawSubject
	}
	return fmt.Sprintln("principal", s.Username, s.OAuth.ClientID, s.OAuth.Scope, subject), true
}

// difference says how some settings compare with the active instance's. The greater of two describes both together.
type difference int

const (
	same difference = iota
	unknown
	changed
)

// own returns those of results that the active instance does not share, given how the settings behind them differ. If
// that is unknown, it keeps only the failures, because a working connector can have warnings.
func (d difference) own(results ...preflight.Result) []preflight.Result {
	return slices.DeleteFunc(results, func(r preflight.Result) bool {
		return d == same || r.Status == preflight.StatusOK || (d == unknown && r.Status == preflight.StatusWarn)
	})
}

// holderLabels are those of this instance's labels that the holder of the lease has too.
type holderLabels []string

func (h holderLabels) compare(label string) difference {
	switch {
	case !slices.Contains(h, anyLabel):
		return unknown
	case slices.Contains(h, label):
		return same
	}
	return changed
}

func (h holderLabels) compareRecords(c *config.Config) difference {
	return max(h.compare(recordsLabel(c)), h.compare(formatLabel(c)))
}

func (h holderLabels) comparePrincipal(c *config.Config) difference {
	label, known := principalLabel(c)
	if !known {
		return unknown
	}
	return h.compare(label)
}
