package kafka

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const deadLetterCheckID = "kafka.dead_letter_topic"

// CheckDeadLetterTopic reports whether events can be parked in cfg.DeadLetterTopic: it must exist or be
// creatable, keep every record, and allow reading and writing.
func CheckDeadLetterTopic(ctx context.Context, cfg Config) []preflight.Result {
	name := cfg.DeadLetterTopic
	topic, err := Inspect(ctx, cfg, name)
	if err != nil {
		r := preflight.Failed(deadLetterCheckID, err)
		if kafkaconn.Denied(err) {
			operations := "Read Write"
			if cfg.CreateDeadLetterTopic {
				operations += " Create"
			}
			r = preflight.Fail(r.ID, r.Found, cfg.Cluster().GrantFix(operations, kafkaconn.Topic, name))
			r.Err = err
		}
		return []preflight.Result{r}
	}

	var r preflight.Result
	if topic.Partitions > 0 {
		r = CheckDeadLetterRetention(cfg, topic)
	} else {
		r = checkDeadLetterCreation(ctx, cfg)
		if r.Status == preflight.StatusFail {
			return []preflight.Result{r}
		}
	}
	return []preflight.Result{r, CheckACLs(ctx, cfg, "kafka.acl.dead_letter", name, "Read Write")}
}

// checkDeadLetterCreation reports whether outboxd can create the dead-letter topic, which does not exist.
func checkDeadLetterCreation(ctx context.Context, cfg Config) preflight.Result {
	name := cfg.DeadLetterTopic
	missing := fmt.Sprintf("topic %q does not exist", name)
	switch {
	case !cfg.CreateDeadLetterTopic:
		return preflight.Fail(deadLetterCheckID, missing, fault.Run("", "outboxd setup", CreateCommand(cfg, name)))
	case cfg.Cluster().CreationDenied(ctx, name):
		return preflight.Fail(deadLetterCheckID, missing+", and the ACL to create it is missing",
			cfg.Cluster().GrantFix("Read Write Create", kafkaconn.Topic, name))
	}
	return preflight.OK(deadLetterCheckID, missing+"; run will create it")
}

// CheckDeadLetterRetention reports whether cfg.DeadLetterTopic, as described by Inspect, keeps every record.
func CheckDeadLetterRetention(cfg Config, t Topic) preflight.Result {
	name := cfg.DeadLetterTopic
	repair := cfg.Cluster().RepairCommand(kafkaconn.DeadLetterTopic(name, cfg.TopicReplication, cfg.MaxMessageBytes))
	switch {
	case t.Compacted:
		return preflight.Fail(deadLetterCheckID,
			fmt.Sprintf("topic %q is compacted: Kafka would keep only the last parked event of each aggregate", name),
			fault.Run("Check OUTBOXD_DEAD_LETTER_TOPIC for a mistyped name. If the topic is used only for dead letters:", repair))
	case t.RetentionLimits != "":
		return preflight.Warn(deadLetterCheckID,
			fmt.Sprintf("topic %q has %s: Kafka deletes parked events beyond that", name, t.RetentionLimits),
			fault.Run("", repair))
	}
	return preflight.OK(deadLetterCheckID, fmt.Sprintf("topic %q exists", name))
}

// ensureDeadLetterTopic creates the dead-letter topic if it is missing and that is allowed.
func (c Config) ensureDeadLetterTopic(ctx context.Context, log *zap.Logger) error {
	if !c.CreateDeadLetterTopic {
		return nil
	}
	created, _, err := CreateTopics(ctx, c, []string{c.DeadLetterTopic})
	if err != nil {
		return fmt.Errorf("create the dead-letter topic: %w", err)
	}
	if len(created) > 0 {
		log.Info("dead-letter topic created", zap.String("topic", c.DeadLetterTopic))
	}
	return nil
}

const deadLetterProbeTimeout = 5 * time.Second

// deadLetterProbe decides whether the events of a missing topic can be parked. See Config.ParkMissingTopics.
type deadLetterProbe struct {
	cfg    Config
	log    *zap.Logger
	logged string // the last problem, so that it is logged once
}

// usable creates the dead-letter topic if necessary, and reports whether events can be parked there.
func (p *deadLetterProbe) usable(ctx context.Context) bool {
	bounded, cancel := context.WithTimeout(ctx, deadLetterProbeTimeout)
	defer cancel()
	var results []preflight.Result
	if err := p.cfg.ensureDeadLetterTopic(bounded, p.log); err != nil {
		results = append(results, preflight.Failed(deadLetterCheckID, err))
	} else {
		results = CheckDeadLetterTopic(bounded, p.cfg)
	}
	if ctx.Err() != nil {
		return false
	}

	for _, r := range results {
		// An operator who has chosen to park events has accepted warnings such as a retention limit.
		if r.Status == preflight.StatusOK || (r.Status == preflight.StatusWarn && p.cfg.ParkRejected) {
			continue
		}
		if r.Found != p.logged {
			p.logged = r.Found
			p.log.Warn("a missing topic blocks all events, because its events cannot be parked in the dead-letter topic",
				zap.String("detail", r.Found), zap.Stringer("fix", r.Fix.Advice()))
		}
		return false
	}
	p.logged = ""
	return true
}
