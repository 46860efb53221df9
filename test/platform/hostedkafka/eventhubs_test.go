package hostedkafka

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

const connectionString = "Endpoint=sb://shop.servicebus.windows.net/;SharedAccessKeyName=outboxd;SharedAccessKey=canary+key="

// eventHubsVersions are the newest versions of the Standard tier, which has no transactions.
// Where reports differ, they are the oldest reported.
var eventHubsVersions = map[kmsg.Key]int16{
	kmsg.Produce: 7, kmsg.Fetch: 6, kmsg.ListOffsets: 2, kmsg.Metadata: 5, kmsg.FindCoordinator: 1,
	kmsg.ApiVersions: 1, kmsg.CreateTopics: 2, kmsg.InitProducerID: 0, kmsg.DescribeConfigs: 2,
}

var eventHubs = service{
	authenticate: func(message string) string {
		if message != "\x00$ConnectionString\x00"+connectionString {
			return "Invalid username or password."
		}
		return ""
	},
	intercept: func(request kmsg.Request, size int) (kmsg.Response, error) {
		key, version := kmsg.Key(request.Key()), request.GetVersion()
		newest, offered := eventHubsVersions[key]
		switch {
		case size > 1_046_528:
			return nil, fmt.Errorf("a request of %d bytes", size)
		case key == kmsg.ApiVersions && version < 4:
			return eventHubsAPIs(version), nil
		case !offered || version > newest:
			return nil, fmt.Errorf("%s version %d", key.Name(), version)
		}
		switch r := request.(type) {
		case *kmsg.ProduceRequest:
			return rejectCompressed(r), nil
		case *kmsg.CreateTopicsRequest:
			if t := r.Topics[0]; t.NumPartitions < 1 || t.ReplicationFactor < 1 || len(t.Configs) > 1 {
				return nil, fmt.Errorf("topic %s with %d partitions, %d replicas and %d settings", t.Topic, t.NumPartitions, t.ReplicationFactor, len(t.Configs))
			}
		}
		return nil, nil
	},
}

func eventHubsAPIs(version int16) kmsg.Response {
	response := &kmsg.ApiVersionsResponse{Version: version}
	if version > eventHubsVersions[kmsg.ApiVersions] {
		response.Version, response.ErrorCode = 0, kerr.UnsupportedVersion.Code
	}
	for key, newest := range eventHubsVersions {
		response.ApiKeys = append(response.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: newest})
	}
	return response
}

// rejectCompressed returns nil unless the request has a compressed batch.
func rejectCompressed(r *kmsg.ProduceRequest) kmsg.Response {
	const codecByte = 22 // the low byte of a batch's attributes
	response, compressed := r.ResponseKind().(*kmsg.ProduceResponse), false
	for _, topic := range r.Topics {
		results := kmsg.ProduceResponseTopic{Topic: topic.Topic}
		for _, p := range topic.Partitions {
			compressed = compressed || p.Records[codecByte]&7 != 0
			results.Partitions = append(results.Partitions, kmsg.ProduceResponseTopicPartition{Partition: p.Partition, ErrorCode: kerr.UnsupportedForMessageFormat.Code})
		}
		response.Topics = append(response.Topics, results)
	}
	if !compressed {
		return nil
	}
	return response
}

func newEventHubs(t *testing.T) (*harness.Outbox, *gateway) {
	t.Helper()
	g := newGateway(t, eventHubs)
	o := harness.NewOutbox(t, "postgres", 6)
	o.Env["OUTBOXD_KAFKA_BROKERS"], o.Env["OUTBOXD_KAFKA_SASL_MECHANISM"] = g.addr.String(), "PLAIN"
	o.Env["OUTBOXD_KAFKA_SASL_USERNAME"], o.Env["OUTBOXD_KAFKA_SASL_PASSWORD"] = "$ConnectionString", connectionString
	return o, g
}

// insert commits one event of about that size for each of n new aggregates.
func insert(t *testing.T, o *harness.Outbox, n, bytes int) {
	t.Helper()
	o.DB.(*harness.Postgres).Exec(t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT $1, $2::text || i, 'created', jsonb_build_object('seq', 1, 'fill', repeat('x', $4)) FROM generate_series(1, $3::int) i",
		o.Type(), harness.Unique("large-"), n, bytes)
}

func TestEventHubsReceivesEveryEvent(t *testing.T) {
	t.Parallel()
	o, g := newEventHubs(t)
	o.Run(t, 0, "check")
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 100)
	o.Tail.WaitEvents(t, 100)
	g.disconnect() // as it does to idle connections
	insert(t, o, 60, 150_000)
	insert(t, o, 2, 999_000)
	o.Tail.WaitEvents(t, 162)
	p.Stop(t)

	p = harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 100)
	o.Finish(t, p, "Event Hubs", 0)
	o.Run(t, 0, "check")
	o.Run(t, 0, "verify")

	insert(t, o, 1, 1_047_000) // within the default limit
	if out := o.Run(t, 4, "run"); !strings.Contains(out, "cannot be raised on Azure Event Hubs") {
		t.Errorf("no explanation:\n%s", out)
	}
}

// The service's offsets were never tested, so neither a low acknowledgement nor a low watermark breaks a topic.
func TestEventHubsLowOffsetOnlyWarns(t *testing.T) {
	t.Parallel()
	o, _ := newEventHubs(t)
	o.Env["OUTBOXD_NAME"] = harness.Unique("hubs-")
	hub := o.Topics[0]
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	insert(t, o, 100, 10)
	harness.Eventually(t, "the ends are stored", func() bool { return stored.Load(t, o.Env).Total(hub) == 100 })
	o.Run(t, 0, "purge", "--older-than", "0s", "--yes") // so that only the offsets can show the loss

	harness.DeleteTopic(t, hub)
	harness.CreateTopic(t, hub, 6, nil)
	o.Run(t, 0, "purge", "--older-than", "0s", "--yes")
	o.Run(t, 0, "verify")

	insert(t, o, 1, 10)
	warning, _ := p.WaitLog(t, "the topic's offsets have gone back", 0)
	expect.Equal(t, "the level", warning.Level, "warn")
	harness.Eventually(t, "the new end is stored", func() bool { return stored.Load(t, o.Env).Total(hub) == 1 })
	expect.Equal(t, "a break is stored", stored.Load(t, o.Env).HasBreak, false)
	if losses, ok := p.Metric("outboxd_known_losses"); !ok || losses != 0 {
		t.Errorf("outboxd_known_losses is %v (present: %v), want 0", losses, ok)
	}
}

func TestEventHubsSetup(t *testing.T) {
	t.Parallel()
	o, _ := newEventHubs(t)
	hub := harness.Unique("hub-")
	harness.DeleteTopicsLater(t, hub)
	out := o.Run(t, 0, "setup", "--dry-run", "--topics", hub)
	documented := regexp.MustCompile(`(?m)--partitions 1 --replication-factor 1 --config cleanup.policy=\w+$`)
	if len(documented.FindAllString(out, -1)) != 2 || strings.Contains(out, "kafka-acls") {
		t.Errorf("commands that the service does not accept:\n%s", out)
	}
	o.Run(t, 0, "setup", "--yes", "--topics", hub)
	harness.Eventually(t, hub+" exists", func() bool { return harness.TopicExists(t, hub) })
}

func TestEventHubsLimitsAreExplained(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ variable, value, commands, fix string }{
		{"OUTBOXD_DELIVERY", "exactly-once", "check setup run", "OUTBOXD_DELIVERY=at-least-once"},
		{"OUTBOXD_ON_REJECT", "dead-letter", "check setup run", "OUTBOXD_ON_REJECT=stop"},
		{"OUTBOXD_KAFKA_SASL_PASSWORD", "canary+key=", "check", "whole connection string"},
	} {
		t.Run(c.variable, func(t *testing.T) {
			t.Parallel()
			o, _ := newEventHubs(t)
			o.Env[c.variable] = c.value
			for command := range strings.FieldsSeq(c.commands) {
				args := []string{command}
				if command == "setup" {
					args = append(args, "--yes")
				}
				if out := o.Run(t, 2, args...); !strings.Contains(out, c.fix) {
					t.Errorf("%s does not suggest %s:\n%s", command, c.fix, out)
				}
			}
		})
	}
	t.Run("gzip", func(t *testing.T) {
		t.Parallel()
		o, _ := newEventHubs(t)
		o.Env["OUTBOXD_KAFKA_COMPRESSION"] = "gzip"
		p := harness.Start(t, harness.Command{Env: o.Env})
		p.WaitActive(t)
		o.Commit(t, 1)
		p.WaitLog(t, "OUTBOXD_KAFKA_COMPRESSION=none", 0)
	})
}
