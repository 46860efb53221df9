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
// The forecast of a recovery tests those for reading.
func checkEventACLs(ctx context.Context, c *config.Config) (results []preflight.Result) {
	shortfalls, err := components.EventShortfalls(ctx, c, "Write")
	if err != nil {
		r := preflight.Failed(writeCheck, err)
		r.Status = preflight.Warn
		return []preflight.Result{r}
	}
	for _, s := range shortfalls {
		fix := components.KafkaConn(c).GrantFix("Write", kafkaconn.Topic, s.Names...)
		r := preflight.Result{Status: preflight.Fail, ID: writeCheck, Found: s.String(), Fix: []string{fix}}
		if !s.Certain {
			r.Status = preflight.Warn
			r.Found += "; events would be rejected, unless each new topic has its own"
		}
		results = append(results, r)
	}
	if c.Kafka.CreateTopics {
		for _, name := range components.EventResources(c) {
			results = append(results, checkCreation(ctx, c, name)...)
		}
	}
	return results
}

// checkCreation returns a result if the connector may write to a missing topic but not create it.
// A name that ends in * is a prefix, whose topics may all exist already.
func checkCreation(ctx context.Context, c *config.Config, name string) []preflight.Result {
	conn := components.KafkaConn(c)
	probe := kafkaconn.ProbeName(name)
	topic, err := kafka.Inspect(ctx, components.Kafka(c), probe)
	missing := err == nil && topic.Partitions == 0
	if !missing || !conn.CreationDenied(ctx, probe) {
		return nil
	}
	r := preflight.Result{Status: preflight.Fail, ID: writeCheck, Fix: []string{conn.GrantFix("Create", kafkaconn.Topic, name)}}
	r.Found = fmt.Sprintf("OUTBOXD_KAFKA_CREATE_TOPICS is true, but the ACL to create %q is missing", name)
	if strings.HasSuffix(name, "*") {
		r.Status = preflight.Warn
	}
	return []preflight.Result{r}
}
