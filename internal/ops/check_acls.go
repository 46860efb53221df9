package ops

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

const writeCheck = "kafka.acl.write"

// checkEventACLs tests the ACLs for publishing to the configured topics, which needs no row in the tables.
// checkRecovery tests those for reading.
func checkEventACLs(ctx context.Context, c *config.Config) (results []preflight.Result) {
	shortfalls, err := components.EventShortfalls(ctx, c, "Write")
	if err != nil {
		return []preflight.Result{warningFor(writeCheck, err)}
	}
	for _, shortfall := range shortfalls {
		results = append(results, shortfallResult(c, shortfall))
	}
	if c.Kafka.CreateTopics {
		for _, name := range components.EventResources(c) {
			results = append(results, checkCreation(ctx, c, name)...)
		}
	}
	return results
}

// shortfallResult describes a missing Write ACL.
func shortfallResult(c *config.Config, shortfall *kafkaconn.Shortfall) preflight.Result {
	fix := components.KafkaConn(c).GrantFix("Write", kafkaconn.Topic, shortfall.Names...)
	r := preflight.Result{Status: preflight.Fail, ID: writeCheck, Found: shortfall.String(), Fix: []string{fix}}
	if !shortfall.Certain { // the connector may never use the topics that lack the ACL
		r.Status = preflight.Warn
		r.Found += "; events would be rejected, unless each new topic has its own"
	}
	return r
}

func checkCheckpointACLs(ctx context.Context, c *config.Config) preflight.Result {
	return kafka.CheckACLs(ctx, components.Kafka(c), "kafka.acl.checkpoint", c.Checkpoint.Topic, "Read Write")
}

// checkCreation returns a result if the connector may write to a missing topic but not create it.
// A name that ends in * is a prefix. Its topics may all exist already, so it gets only a warning.
func checkCreation(ctx context.Context, c *config.Config, name string) []preflight.Result {
	conn := components.KafkaConn(c)
	probe := kafkaconn.ProbeName(name) // for a prefix, a made-up topic that has it
	topic, err := kafka.Inspect(ctx, components.Kafka(c), probe)
	knownToBeMissing := err == nil && isMissing(topic)
	if !knownToBeMissing {
		return nil
	}
	if !conn.CreationDenied(ctx, probe) {
		return nil
	}

	r := preflight.Result{
		Status: preflight.Fail,
		ID:     writeCheck,
		Found:  fmt.Sprintf("OUTBOXD_KAFKA_CREATE_TOPICS is true, but the ACL to create %q is missing", name),
		Fix:    []string{conn.GrantFix("Create", kafkaconn.Topic, name)},
	}
	if strings.HasSuffix(name, "*") {
		r.Status = preflight.Warn
	}
	return []preflight.Result{r}
}
