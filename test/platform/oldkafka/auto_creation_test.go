package oldkafka

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/harness"
)

// This broker creates unknown topics on metadata requests that allow it. outboxd must never trigger
// that: not for an aggregate type without a topic, a deleted topic, or a command.
func TestNeverTriggersTopicAutoCreation(t *testing.T) {
	for _, c := range []struct {
		name      string
		newOutbox func(testing.TB, string, int32) *harness.Outbox
	}{{"at least once", harness.NewOutbox}, {"exactly once", harness.NewExactlyOnce}} {
		t.Run(c.name, func(t *testing.T) {
			o := c.newOutbox(t, "postgres", 6)
			dead := harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, dead)
			o.Env["OUTBOXD_REJECT_AFTER"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "2s", dead
			probe := harness.Unique("probe-")
			harness.DeleteTopicsLater(t, probe)
			harness.Eventually(t, "a metadata request creates a topic", func() bool { requestMetadata(t, probe); return listTopics(t)[probe] })

			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 50)
			o.Tail.WaitEvents(t, 50)
			before := listTopics(t)
			before[dead] = true // exactly-once delivery creates it on purpose
			requireNoNewTopics := func(after string) {
				t.Helper()
				for topic := range listTopics(t) {
					if !before[topic] {
						t.Errorf("after %s: unexpected topic %s", after, topic)
					}
				}
			}
			insert := func(kind string) {
				t.Helper()
				if _, err := o.DB.SQL().ExecContext(t.Context(), "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, 'a', 'made', '{\"seq\": 1}')", kind); err != nil {
					t.Fatal(err)
				}
			}

			typo := harness.Unique("typo-")
			insert(typo)
			p.WaitLog(t, "topic does not exist, waiting for it", 0)
			requireNoNewTopics("waiting for a topic")
			if code := p.Wait(t); code != 4 {
				t.Errorf("exit code %d, want 4", code)
			}
			requireNoNewTopics("rejecting an event")

			o.Env["OUTBOXD_ON_REJECT"] = "skip"
			p = harness.Start(t, harness.Command{Env: o.Env})
			_, n := p.WaitLog(t, "OUTBOXD_ON_REJECT is skip", 0)
			o.Commit(t, 50)
			o.Tail.WaitEvents(t, 100)
			harness.DeleteTopic(t, o.Topics[0]) // outboxd has just published to it
			delete(before, o.Topics[0])
			insert(o.Type())
			p.WaitLog(t, "OUTBOXD_ON_REJECT is skip", n)
			requireNoNewTopics("deleting a topic")
			for _, args := range []string{
				"check", "setup --dry-run --topics outbox.event." + typo, "setup", "checkpoint show",
				"verify", "verify --dead-letter " + harness.Unique("dead-"),
			} {
				command := harness.Start(t, harness.Command{Env: o.Env, Args: strings.Fields(args)})
				t.Logf("%s: exit code %d", args, command.Wait(t))
				requireNoNewTopics(args)
			}
			p.Stop(t)
		})
	}
}

// listTopics returns the existing topics without requesting any by name.
func listTopics(t *testing.T) map[string]bool {
	t.Helper()
	all := map[string]bool{}
	withClient(t, func(ctx context.Context, client *kgo.Client) error {
		found, err := kadm.NewClient(client).ListTopicsWithInternal(ctx)
		for topic := range found {
			all[topic] = true
		}
		return err
	})
	return all
}

// requestMetadata requests a topic's metadata with auto-creation allowed, as most clients do.
func requestMetadata(t *testing.T, topic string) {
	t.Helper()
	withClient(t, func(ctx context.Context, client *kgo.Client) error {
		request := kmsg.NewPtrMetadataRequest()
		request.AllowAutoTopicCreation = true
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
		_, err := request.RequestWith(ctx, client)
		return err
	})
}

func withClient(t *testing.T, do func(context.Context, *kgo.Client) error) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	if err := do(ctx, client); err != nil {
		t.Fatal(err)
	}
}
