package kafkasecure

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// providers are the services whose topic rules the broker imitates; see services/kafka/HostedPolicy.java.
var providers = []string{"confluent-cloud", "msk-serverless", "redpanda-serverless"}

// serverNames identify the providers as TLS server names, which are never looked up.
var serverNames = map[string]string{
	"confluent-cloud":     "pkc-1.eu-west-1.aws.confluent.cloud",
	"msk-serverless":      "boot-a.c1.kafka-serverless.eu-west-1.amazonaws.com",
	"redpanda-serverless": "abc.any.eu-west-2.mpx.prd.cloud.redpanda.com",
}

// hosted is a connector whose topics do not exist yet and are subject to a provider's rules.
// As on a hosted cluster, it may do nothing on the cluster itself, such as read the brokers' settings.
type hosted struct {
	*harness.Outbox
	aggregateType             string
	events, checkpoints, dead string
}

func newHosted(t *testing.T, provider string, exactlyOnce bool) hosted {
	t.Helper()
	o, name, _ := newOutboxWithoutACLs(t, exactlyOnce)
	prefix := harness.Unique(provider + "-")
	h := hosted{o, prefix, "outbox.event." + prefix, prefix + ".checkpoints", prefix + ".dead"}
	harness.DeleteTopicsLater(t, h.events, h.checkpoints, h.dead)
	allow(t, name, "Read Write Create DescribeConfigs topic "+prefix+"*", "Read Write Create DescribeConfigs topic "+h.events)
	if exactlyOnce {
		allow(t, name, "Write transactional-id "+o.Env["OUTBOXD_NAME"])
	}
	o.Env["OUTBOXD_CHECKPOINT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "kafka:"+h.checkpoints, h.dead
	o.Env["OUTBOXD_ON_REJECT"] = "dead-letter"
	o.Topics, o.Tail = []string{h.events}, harness.NewTailAt(t, checker.Committed, h.events)
	return h
}

// requireSettings waits until the topics exist with the settings that keep their records.
func (h hosted) requireSettings(t *testing.T) {
	t.Helper()
	for topic, want := range map[string]string{
		h.events:      "cleanup.policy=delete max.message.bytes=1064960",
		h.checkpoints: "cleanup.policy=compact",
		h.dead:        "cleanup.policy=delete retention.ms=-1 retention.bytes=-1",
	} {
		got := map[string]bool{}
		harness.Eventually(t, topic+" exists", func() bool {
			admin(t, func(ctx context.Context, a *kadm.Client) error {
				found, err := a.DescribeTopicConfigs(ctx, topic)
				for _, resource := range found {
					for _, c := range resource.Configs {
						got[c.Key+"="+c.MaybeValue()] = true
					}
				}
				return err
			})
			return len(got) > 0
		})
		for setting := range strings.FieldsSeq(want) {
			if !got[setting] {
				t.Errorf("topic %s lacks %s", topic, setting)
			}
		}
	}
}

func TestHostedFirstStart(t *testing.T) {
	t.Parallel()
	for _, provider := range providers {
		for delivery, exactlyOnce := range map[string]bool{"at least once": false, "exactly once": true} {
			t.Run(provider+"/"+delivery, func(t *testing.T) {
				t.Parallel()
				h := newHosted(t, provider, exactlyOnce)
				h.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "true"
				h.Run(t, 0, "check")
				p := harness.Start(t, harness.Command{Env: h.Env})
				p.WaitActive(t)
				events := h.Load()
				events.Types, events.Events = []string{h.aggregateType}, 100
				if _, err := load.Run(t.Context(), h.DB.SQL(), events); err != nil {
					t.Fatal(err)
				}
				h.Finish(t, p, provider, 0)
				h.requireSettings(t)
				h.Run(t, 0, "verify")

				// An event is parked, and a restart with a higher limit releases it from the dead-letter topic.
				h.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "16KiB"
				p = harness.Start(t, harness.Command{Env: h.Env})
				p.WaitActive(t)
				h.DB.(*harness.Postgres).Exec(t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, 'large', 'created', jsonb_build_object('seq', 1, 'fill', repeat('x', 20000)))", h.aggregateType)
				harness.NewTailAt(t, checker.Committed, h.dead).WaitRecords(t, 1)
				p.Stop(t)
				delete(h.Env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
				h.Env["OUTBOXD_HTTP_TOKEN"] = harness.Unique("canary-http-token-")
				p = harness.Start(t, harness.Command{Env: h.Env})
				p.WaitActive(t)
				h.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(p.HTTP, "http://")
				h.Run(t, 0, "parked", "release", "--all", "--yes")
				h.Tail.WaitEvents(t, 101)
				p.Stop(t)
				if out := h.Run(t, 0, "check"); strings.Contains(out, "WARN kafka.") {
					t.Errorf("check warns:\n%s", out)
				}
			})
		}
	}
}

func TestHostedSetup(t *testing.T) {
	t.Parallel()
	for _, provider := range providers {
		t.Run(provider, func(t *testing.T) {
			t.Parallel()
			h := newHosted(t, provider, false)
			h.Run(t, 0, "setup", "--yes", "--topics", h.events)
			h.requireSettings(t)
		})
		printed := func(t *testing.T, serverName string) {
			t.Helper()
			h := newHosted(t, provider, false)
			h.Env["OUTBOXD_KAFKA_TLS_SERVER_NAME"] = serverName
			commands := regexp.MustCompile(`kafka-topics\.sh .*`).FindAllString(h.Run(t, 0, "setup", "--dry-run", "--topics", h.events), -1)
			if len(commands) != 3 || strings.Contains(commands[0], "||") != (serverName == "") {
				t.Fatalf("commands %q, want three, with a fallback only for an unknown service", commands)
			}
			for _, command := range commands {
				harness.RunKafkaCommand(t, strings.ReplaceAll(command, listener(t, "SASL_SSL"), plaintext(t)))
			}
			h.requireSettings(t)
		}
		t.Run(provider+"/printed commands", func(t *testing.T) {
			t.Parallel()
			printed(t, serverNames[provider])
		})
		if provider == providers[0] {
			t.Run("printed commands for an unknown service", func(t *testing.T) {
				t.Parallel()
				printed(t, "")
			})
		}
	}
}

// A dead-letter topic may hold the only copy of an event, so it is never created with limited retention.
func TestHostedRetentionLimitIsRefused(t *testing.T) {
	t.Parallel()
	h := newHosted(t, "limited-retention", false)
	out := h.Run(t, 2, "run")
	if !strings.Contains(out, "does not allow retention.ms=-1") || !strings.Contains(out, "OUTBOXD_ON_REJECT=stop") || harness.TopicExists(t, h.dead) {
		t.Errorf("the topic exists, or the cause or the fix is missing:\n%s", out)
	}
}

// On MSK the principal includes the role session name, which can change with each set of credentials.
// The broker expires a session after 2.5 s, and refuses to renew it for another principal.
func TestHostedPrincipalChangesUnnoticed(t *testing.T) {
	t.Parallel()
	for delivery, exactlyOnce := range map[string]bool{"at least once": false, "exactly once": true} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			sessions := []string{harness.Unique("session-"), harness.Unique("session-"), harness.Unique("session-")}
			for _, name := range sessions {
				allowAll(t, name)
			}
			file := writeFile(t, filepath.Join(t.TempDir(), "token"), harness.KafkaToken(sessions[0], time.Hour))
			o := newOutbox(t, listener(t, "SASL_SSL"), exactlyOnce, "TLS=on", "TLS_CA_FILE="+authority(t).File,
				"SASL_MECHANISM=OAUTHBEARER", "SASL_OAUTH_TOKEN_FILE="+file)
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			for _, name := range sessions[1:] {
				lostAtStart(t, o, p)
				writeFile(t, file, harness.KafkaToken(name, time.Hour))
				changed := time.Now()
				underLoad(t, o, func() bool { return time.Since(changed) > 3*time.Second })
			}
			o.Finish(t, p, "changing principals", 0)
			for _, line := range p.Lines() {
				if strings.Contains(line.Text, "Cannot change principals") {
					t.Errorf("logged: %s", line.Text)
				}
			}
		})
	}
}
