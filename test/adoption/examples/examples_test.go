// Package examples runs the producers and consumers in examples/ with outboxd between them, and kills all three.
package examples

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestEachEffectHappensOnceWhenKilled(t *testing.T) {
	for _, pair := range []struct{ producer, service, consumer string }{
		{"go", "postgres", "go"},
		{"python", "postgres", "python"},
		{"java", "postgres", "java"},
		{"node", "postgres", "node"},
		{"php", "mysql", "python"},
	} {
		t.Run(pair.producer, func(t *testing.T) {
			t.Parallel()
			commands := build(t, pair.producer)
			if pair.consumer != pair.producer {
				commands.consumer = build(t, pair.consumer).consumer
			}
			for _, setup := range []setup{
				{name: "at-least-once", delivery: "at-least-once"},
				{name: "exactly-once-secured", delivery: "exactly-once", secured: true},
			} {
				t.Run(setup.name, func(t *testing.T) {
					s := newScenario(t, commands, pair.service, setup)
					s.killProducerBeforeOutboxInsert(t)
					s.killConsumerBeforeEffect(t)
					s.killConsumerBeforeOffsetCommit(t)
					s.killOutboxd(t)
					s.addConsumer(t)
					s.drain(t)
					s.requireEffectsOnce(t)
					s.requireDuplicates(t)
				})
			}
		})
	}
}

type setup struct {
	name, delivery string
	secured        bool // the consumer needs TLS and SCRAM, and has only the manual's ACLs
}

// scenario is two producers, which compete for the accounts, outboxd and a consumer group.
type scenario struct {
	commands       programs
	source, target database // of the producers and of the consumer
	topic          string
	exactlyOnce    bool
	connectorEnv   map[string]string
	consumerEnv    map[string]string
	admin          *kadm.Client

	producers                         [2]*harness.Process
	outboxd, consumer, secondConsumer *harness.Process
}

func newScenario(t *testing.T, commands programs, service string, setup setup) *scenario {
	t.Helper()
	if setup.secured {
		useSecuredBroker(t)
	}
	name, brokers := harness.Unique("example-"), strings.Join(harness.Brokers(t), ",")
	s := &scenario{
		commands: commands, source: newDatabase(t, service), target: newDatabase(t, "postgres"),
		topic: name + ".account", exactlyOnce: setup.delivery == "exactly-once", admin: newAdmin(t),
	}
	s.target.instrumentInbox(t)
	harness.CreateTopics(t, 3, s.topic)
	harness.DeleteTopicsLater(t, name+".checkpoints")
	s.connectorEnv = map[string]string{
		"OUTBOXD_NAME":          name,
		"OUTBOXD_SOURCE_URL":    s.source.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": brokers,
		"OUTBOXD_TOPIC":         name + ".{aggregate_type}",
		"OUTBOXD_CHECKPOINT":    "kafka:" + name + ".checkpoints",
		"OUTBOXD_DELIVERY":      setup.delivery,
	}
	if !s.exactlyOnce {
		s.connectorEnv["OUTBOXD_CHECKPOINT_INTERVAL"] = "1h" // so that a kill always causes duplicates
	}
	s.consumerEnv = map[string]string{"KAFKA_BROKERS": brokers, "KAFKA_TOPIC": s.topic, "KAFKA_GROUP": name, "KAFKA_INSTANCE": "1"}
	maps.Copy(s.consumerEnv, s.target.settings)
	if setup.secured {
		maps.Copy(s.consumerEnv, newConsumerUser(t, s.admin, name))
		grantConsumerACLs(t, name, s.topic)
	}

	s.produceAborted(t)
	s.startOutboxd(t)
	s.startProducers(t)
	s.await(t, "events are committed", func() bool { return s.source.count(t, "outbox") > 0 })
	s.startConsumer(t) // a new group must also read the events from before its start
	s.awaitProgress(t)
	return s
}

// produceAborted writes a deposit in an aborted Kafka transaction. Only a consumer without read_committed applies it.
func (s *scenario) produceAborted(t *testing.T) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.TransactionalID(s.topic))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	record := &kgo.Record{
		Topic: s.topic, Key: []byte("alice"), Value: []byte(`{"account": "alice", "amount": 1000, "balance": 1000}`),
		Headers: []kgo.RecordHeader{{Key: "id", Value: []byte("aborted")}},
	}
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if err := client.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
}

func (s *scenario) startOutboxd(t *testing.T) {
	t.Helper()
	s.outboxd = harness.Start(t, harness.Command{Env: s.connectorEnv})
	s.outboxd.WaitActive(t)
}

func (s *scenario) startProducers(t *testing.T) {
	t.Helper()
	for i := range s.producers {
		s.producers[i] = start(t, s.commands.producer, s.source.settings)
	}
}

func (s *scenario) killProducers() {
	for i, p := range s.producers {
		p.Kill()
		s.producers[i] = nil
	}
}

func (s *scenario) startConsumer(t *testing.T) {
	t.Helper()
	s.consumer = start(t, s.commands.consumer, s.consumerEnv)
}

// await is like harness.Eventually, but stops the test as soon as a process exits by itself.
func (s *scenario) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	harness.Eventually(t, what, func() bool {
		for _, p := range []*harness.Process{s.producers[0], s.producers[1], s.outboxd, s.consumer, s.secondConsumer} {
			if p != nil && !p.Running() {
				t.Fatalf("a process exited while the test waited until %s:\n%s%s", what, p.Stdout(), p.Log())
			}
		}
		return done()
	})
}

// awaitProgress waits until the consumer has applied more events than are committed now.
func (s *scenario) awaitProgress(t *testing.T) {
	t.Helper()
	want := s.source.count(t, "outbox") + 10
	s.await(t, "the consumer applies new events", func() bool { return s.target.count(t, "inbox") >= want })
}

// blockAt locks a table and waits until a session is blocked by that.
func (s *scenario) blockAt(t *testing.T, db database, table string) (unlock func()) {
	t.Helper()
	unlock = db.lock(t, table)
	s.await(t, "a session waits for "+table, func() bool { return len(db.waiters(t, table)) > 0 })
	return unlock
}

// killProducerBeforeOutboxInsert interrupts a deposit after its UPDATE, which must then be rolled back.
func (s *scenario) killProducerBeforeOutboxInsert(t *testing.T) {
	t.Helper()
	unlock := s.blockAt(t, s.source, "outbox")
	s.killProducers()
	s.source.endWaiters(t, "outbox")
	unlock()
	s.startProducers(t)
	s.awaitProgress(t)
}

// killConsumerBeforeEffect interrupts an event after its inbox insert. Neither that row nor the offset may survive.
func (s *scenario) killConsumerBeforeEffect(t *testing.T) {
	t.Helper()
	unlock := s.blockAt(t, s.target, "statement_lines")
	s.consumer.Kill()
	s.target.endWaiters(t, "statement_lines")
	unlock()
	s.startConsumer(t)
	s.awaitProgress(t)
}

// killConsumerBeforeOffsetCommit kills the consumer during a COMMIT that then succeeds, so an applied event arrives again.
func (s *scenario) killConsumerBeforeOffsetCommit(t *testing.T) {
	t.Helper()
	unlock := s.blockAt(t, s.target, "commit_gate")
	before := s.skipped(t)
	s.consumer.Kill()
	unlock()
	s.startConsumer(t)
	s.await(t, "the applied event arrives again", func() bool { return s.skipped(t) > before })
	s.awaitProgress(t)
}

func (s *scenario) killOutboxd(t *testing.T) {
	t.Helper()
	s.outboxd.Kill()
	s.startOutboxd(t)
	s.awaitProgress(t)
}

// addConsumer causes a rebalance while the first consumer is in the middle of an event. Both must keep running.
func (s *scenario) addConsumer(t *testing.T) {
	t.Helper()
	env := maps.Clone(s.consumerEnv)
	env["KAFKA_INSTANCE"] = "2"
	group := func() kadm.DescribedGroup {
		groups, _ := s.admin.DescribeGroups(t.Context(), env["KAFKA_GROUP"]) // after an error, the wait continues
		return groups[env["KAFKA_GROUP"]]
	}
	unlock := s.blockAt(t, s.target, "statement_lines")
	s.secondConsumer = start(t, s.commands.consumer, env)
	s.await(t, "the group has two members", func() bool { return len(group().Members) == 2 })
	unlock()
	s.await(t, "the rebalance ends", func() bool { return group().State == "Stable" })
	s.awaitProgress(t)
}

// skipped returns the number of duplicates that the consumer has handled.
func (s *scenario) skipped(t *testing.T) (n int) {
	t.Helper()
	s.target.each(t, "SELECT count(*) - count(DISTINCT event_id) FROM deliveries", func() {}, &n)
	return n
}

// drain ends the producers, and waits until every event is published and the consumer has committed past every record.
func (s *scenario) drain(t *testing.T) {
	t.Helper()
	s.killProducers()
	s.source.lock(t, "outbox")() // waits for a COMMIT that is still in progress
	harness.NewTailAt(t, checker.Committed, s.topic).WaitEvents(t, s.source.count(t, "outbox"))
	s.outboxd.Stop(t)
	s.outboxd = nil

	records := harness.RecordsAt(t, checker.Committed, s.topic)
	s.await(t, "the consumer has committed its offsets", func() bool {
		offsets, err := s.admin.FetchOffsets(t.Context(), s.consumerEnv["KAFKA_GROUP"])
		return err == nil && !slices.ContainsFunc(records, func(r checker.Record) bool {
			return offsets[s.topic][r.Partition].At <= r.Offset
		})
	})
}

// deposit is an event's payload, and a statement line.
type deposit struct {
	Account         string
	Amount, Balance int64
}

// requireEffectsOnce checks that the outbox accounts for each balance, and that each statement equals the outbox.
func (s *scenario) requireEffectsOnce(t *testing.T) {
	t.Helper()
	events, lines, balances := map[string][]deposit{}, map[string][]deposit{}, map[string]int64{}
	var key, payload string
	s.source.each(t, "SELECT aggregate_id, payload FROM outbox ORDER BY id", func() {
		var d deposit
		if err := json.Unmarshal([]byte(payload), &d); err != nil {
			t.Fatal(err)
		}
		if balances[key] += d.Amount; d.Account != key || d.Balance != balances[key] {
			t.Fatalf("event %+v of %s: the deposits up to it total %d", d, key, balances[key])
		}
		events[key] = append(events[key], d)
	}, &key, &payload)

	var d deposit
	s.target.each(t, "SELECT account, amount, balance FROM statement_lines ORDER BY id", func() {
		lines[d.Account] = append(lines[d.Account], d)
	}, &d.Account, &d.Amount, &d.Balance)
	if !maps.EqualFunc(lines, events, slices.Equal) {
		t.Errorf("statement lines:\n%v\nwant the committed deposits:\n%v", lines, events)
	}

	s.source.each(t, "SELECT id, balance FROM accounts", func() {
		if d.Balance != balances[d.Account] {
			t.Errorf("%s has the balance %d, but its events total %d", d.Account, d.Balance, balances[d.Account])
		}
	}, &d.Account, &d.Balance)
}

// requireDuplicates checks that the inbox was needed: the consumer handled outboxd's duplicates and its own.
func (s *scenario) requireDuplicates(t *testing.T) {
	t.Helper()
	events, skipped := s.source.count(t, "outbox"), s.skipped(t)
	inTopic := len(harness.RecordsAt(t, checker.Committed, s.topic)) - events
	t.Logf("%d deposits, %d duplicates in the topic, %d skipped by the inbox", events, inTopic, skipped)
	if s.exactlyOnce != (inTopic == 0) {
		t.Errorf("the topic has %d duplicates; want some with at-least-once delivery and none with exactly-once", inTopic)
	}
	if skipped <= inTopic {
		t.Errorf("the inbox skipped %d events, want the topic's %d duplicates and at least one redelivery", skipped, inTopic)
	}
}
