package ops

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

// Parks tells whether events may come to be parked.
func Parks(c *config.Config) bool {
	return c.Sink == "kafka" && c.OnReject == string(pipeline.DeadLetter)
}

// mayPark tells whether the dead-letter topic is of use: exactly once events wait there until their topic is made.
func mayPark(c *config.Config) bool {
	return Parks(c) || c.Delivery == config.ExactlyOnce
}

// deadLetterRights is the command that gives what parking takes.
func deadLetterRights(c *config.Config, create bool) string {
	operations := "Read Write"
	if create {
		operations += " Create"
	}
	conn := components.KafkaConn(c)
	return conn.Grant(operations, kafkaconn.Topic, c.DeadLetterTopic)
}

// EnsureDeadLetterTopic makes the dead-letter topic, if run may.
func EnsureDeadLetterTopic(ctx context.Context, c *config.Config, log *zap.Logger) error {
	if !c.AutoSetup {
		return nil
	}
	made, _, err := kafka.CreateTopics(ctx, components.Kafka(c), []string{c.DeadLetterTopic})
	if err != nil {
		return fmt.Errorf("make the dead-letter topic: %w", err)
	}
	if len(made) > 0 {
		log.Info("dead-letter topic created", zap.String("topic", c.DeadLetterTopic))
	}
	return nil
}

// aside lets events of a topic that does not exist wait in the dead-letter topic, whatever OUTBOXD_ON_REJECT is: exactly
// once all others would wait with them.
type aside struct {
	c    *config.Config
	log  *zap.Logger
	told string // why they can't, as it was logged last
}

// can makes the dead-letter topic if need be, and tells whether events can wait there.
func (a *aside) can(ctx context.Context) bool {
	asking, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found := preflight.Results{}
	if found.Add("", "", EnsureDeadLetterTopic(asking, a.c, a.log)) {
		found = inspectDeadLetters(asking, a.c)
	}
	if ctx.Err() != nil {
		return false
	}
	for _, r := range found {
		if r.Status == preflight.OK || r.Status == preflight.Warn && Parks(a.c) { // such as a topic that deletes what waits
			continue
		}
		if r.Found != a.told {
			a.told = r.Found
			a.log.Warn("events of all topics wait with those of one that does not exist, for these can't wait in the dead-letter topic",
				zap.String("detail", r.Found), zap.Strings("fix", r.Fix))
		}
		return false
	}
	a.told = ""
	return true
}

// checkDeadLetters looks whether events can be parked.
func checkDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	if !mayPark(c) {
		return nil
	}
	results := inspectDeadLetters(ctx, c)
	for i := range results {
		if r := &results[i]; !Parks(c) && r.Status != preflight.OK {
			r.Status = preflight.Warn
			r.Found += "; until that is mended all events wait with those of a topic that does not exist"
		}
	}
	return results
}

func inspectDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	const id = "kafka.dead_letter_topic"
	t, err := kafka.Inspect(ctx, components.Kafka(c), c.DeadLetterTopic)
	switch {
	case kafkaconn.Denied(err):
		r := preflight.Failed(id, err)
		r.Fix = []string{deadLetterRights(c, c.AutoSetup)}
		return []preflight.Result{r}
	case err != nil:
		return []preflight.Result{preflight.Failed(id, err)}
	case t.Partitions == 0 && c.AutoSetup:
		return []preflight.Result{{Status: preflight.OK, ID: id, Found: fmt.Sprintf("topic %q does not exist; run will create it", c.DeadLetterTopic)}}
	case t.Partitions == 0:
		return []preflight.Result{{Status: preflight.Fail, ID: id, Found: fmt.Sprintf("topic %q does not exist", c.DeadLetterTopic), Fix: []string{"outboxd setup", kafka.CreateCommand(components.Kafka(c), c.DeadLetterTopic)}}}
	}
	return []preflight.Result{DeadLetterRetention(c, t), kafka.CheckRights(ctx, components.Kafka(c), "kafka.acl.dead_letter", c.DeadLetterTopic, "Read Write")}
}

// DeadLetterRetention reports whether the existing dead-letter topic keeps every record.
func DeadLetterRetention(c *config.Config, t kafka.Topic) preflight.Result {
	r := preflight.Result{Status: preflight.OK, ID: "kafka.dead_letter_topic", Found: fmt.Sprintf("topic %q is there", c.DeadLetterTopic)}
	repair := components.KafkaConn(c).RepairCommand(kafkaconn.DeadLetterTopic(c.DeadLetterTopic, int16(c.Kafka.TopicReplication), c.Kafka.MaxMessageBytes))
	switch {
	case t.Compacted:
		r.Status, r.Found = preflight.Fail, fmt.Sprintf("topic %q is compacted: Kafka would keep only the last parked event of each aggregate", c.DeadLetterTopic)
		r.Fix = []string{"Check OUTBOXD_DEAD_LETTER_TOPIC for a mistyped name. If the topic is used only for dead letters: " + repair}
	case t.RetentionLimits != "":
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("topic %q has %s: Kafka deletes parked events beyond that", c.DeadLetterTopic, t.RetentionLimits)
		r.Fix = []string{repair}
	}
	return r
}

// DeadLetterReadiness returns a function that reports whether events can be parked. It creates the topic if allowed.
func DeadLetterReadiness(c *config.Config, log *zap.Logger) func(context.Context) bool {
	return (&aside{c: c, log: log}).can
}
