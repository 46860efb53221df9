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

// Parks reports whether rejected events go to the dead-letter topic.
func Parks(c *config.Config) bool {
	return c.Sink == "kafka" && c.OnReject == string(pipeline.DeadLetter)
}

// mayPark reports whether the dead-letter topic can be needed. With exactly-once delivery, events also wait there for a missing topic.
func mayPark(c *config.Config) bool {
	return Parks(c) || c.Delivery == config.ExactlyOnce
}

// deadLetterACLCommand returns the command that grants the ACLs for parking.
func deadLetterACLCommand(c *config.Config, create bool) string {
	operations := "Read Write"
	if create {
		operations += " Create"
	}
	conn := components.KafkaConn(c)
	return conn.Grant(operations, kafkaconn.Topic, c.DeadLetterTopic)
}

// EnsureDeadLetterTopic creates the dead-letter topic if OUTBOXD_AUTO_SETUP allows it.
func EnsureDeadLetterTopic(ctx context.Context, c *config.Config, log *zap.Logger) error {
	if !c.AutoSetup {
		return nil
	}
	created, _, err := kafka.CreateTopics(ctx, components.Kafka(c), []string{c.DeadLetterTopic})
	if err != nil {
		return fmt.Errorf("create the dead-letter topic: %w", err)
	}
	if len(created) > 0 {
		log.Info("dead-letter topic created", zap.String("topic", c.DeadLetterTopic))
	}
	return nil
}

// deadLetterReadiness checks whether the events of a missing topic can wait in the dead-letter topic, regardless of
// OUTBOXD_ON_REJECT. With exactly-once delivery they would otherwise block all other topics.
type deadLetterReadiness struct {
	c           *config.Config
	log         *zap.Logger
	lastWarning string // logged only when it changes
}

// ready creates the dead-letter topic if necessary and reports whether events can be parked.
func (a *deadLetterReadiness) ready(ctx context.Context) bool {
	checkCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found := preflight.Results{}
	if found.Add("", "", EnsureDeadLetterTopic(checkCtx, a.c, a.log)) {
		found = inspectDeadLetters(checkCtx, a.c)
	}
	if ctx.Err() != nil {
		return false
	}
	for _, r := range found {
		if r.Status == preflight.OK || r.Status == preflight.Warn && Parks(a.c) { // for example, a retention limit
			continue
		}
		if r.Found != a.lastWarning {
			a.lastWarning = r.Found
			a.log.Warn("a missing topic is blocking all topics because its events cannot be parked",
				zap.String("detail", r.Found), zap.Strings("fix", r.Fix))
		}
		return false
	}
	a.lastWarning = ""
	return true
}

// checkDeadLetters checks that events can be parked.
func checkDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	if !mayPark(c) {
		return nil
	}
	results := inspectDeadLetters(ctx, c)
	for i := range results {
		if r := &results[i]; !Parks(c) && r.Status != preflight.OK {
			r.Status = preflight.Warn
			r.Found += "; until this is fixed, a missing topic blocks all topics"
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
		r.Fix = []string{deadLetterACLCommand(c, c.AutoSetup)}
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
	r := preflight.Result{Status: preflight.OK, ID: "kafka.dead_letter_topic", Found: fmt.Sprintf("topic %q exists", c.DeadLetterTopic)}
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
	return (&deadLetterReadiness{c: c, log: log}).ready
}
