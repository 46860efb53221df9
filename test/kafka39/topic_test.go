package kafka39

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/harness"
)

// This broker makes a topic for whoever asks about one that is not there. What outboxd asks
// makes none: not for a type that has no topic, not for a topic that was deleted, and not by a command.
func TestNoQuestionMakesATopic(t *testing.T) {
	for _, c := range []struct {
		name string
		make func(testing.TB, string, int32) *harness.Outbox
	}{{"at least once", harness.NewOutbox}, {"exactly once", harness.NewExactlyOnce}} {
		t.Run(c.name, func(t *testing.T) {
			o := c.make(t, "postgres", 6)
			dead := harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, dead)
			o.Env["OUTBOXD_REJECT_AFTER"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "2s", dead
			asked := harness.Unique("asked-")
			harness.DeleteTopicsLater(t, asked)
			harness.Eventually(t, "asking makes a topic", func() bool { ask(t, asked); return topics(t)[asked] })

			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 50)
			o.Tail.WaitEvents(t, 50)
			before := topics(t)
			before[dead] = true // exactly once it is made on purpose
			unchanged := func(after string) {
				t.Helper()
				for topic := range topics(t) {
					if !before[topic] {
						t.Errorf("%s: there is a topic %s", after, topic)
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
			unchanged("asked for")
			if code := p.Wait(t); code != 4 {
				t.Errorf("exit code %d, want 4", code)
			}
			unchanged("refused")

			o.Env["OUTBOXD_ON_REJECT"] = "skip"
			p = harness.Start(t, harness.Command{Env: o.Env})
			_, n := p.WaitLog(t, "left out", 0)
			o.Commit(t, 50)
			o.Tail.WaitEvents(t, 100)
			harness.DeleteTopic(t, o.Topics[0]) // which it has just published to
			delete(before, o.Topics[0])
			insert(o.Type())
			p.WaitLog(t, "left out", n)
			unchanged("deleted")
			for _, args := range []string{
				"check", "setup --dry-run --topics outbox.event." + typo, "setup", "checkpoint show",
				"verify", "verify --dead-letter " + harness.Unique("dead-"),
			} {
				command := harness.Start(t, harness.Command{Env: o.Env, Args: strings.Fields(args)})
				t.Logf("%s: exit code %d", args, command.Wait(t))
				unchanged(args)
			}
			p.Stop(t)
		})
	}
}

// topics names those that there are, without asking for any.
func topics(t *testing.T) map[string]bool {
	t.Helper()
	all := map[string]bool{}
	with(t, func(ctx context.Context, client *kgo.Client) error {
		found, err := kadm.NewClient(client).ListTopicsWithInternal(ctx)
		for topic := range found {
			all[topic] = true
		}
		return err
	})
	return all
}

// ask asks about a topic as most clients do.
func ask(t *testing.T, topic string) {
	t.Helper()
	with(t, func(ctx context.Context, client *kgo.Client) error {
		request := kmsg.NewPtrMetadataRequest()
		request.AllowAutoTopicCreation = true
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
		_, err := request.RequestWith(ctx, client)
		return err
	})
}

func with(t *testing.T, do func(context.Context, *kgo.Client) error) {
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
