package kafkasink

import (
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// captureLog returns a logger and a channel of its output.
func captureLog() (*zap.Logger, <-chan string) {
	logged := make(chan string, 100)
	config := zapcore.NewJSONEncoder(zapcore.EncoderConfig{MessageKey: "m", LevelKey: "l", EncodeLevel: zapcore.LowercaseLevelEncoder})
	return zap.New(zapcore.NewCore(config, zapcore.AddSync(writer(logged)), zapcore.InfoLevel)), logged
}

type writer chan<- string

func (w writer) Write(b []byte) (int, error) { w <- string(b); return len(b), nil }

func wantLog(t *testing.T, logged <-chan string, parts ...string) {
	t.Helper()
	select {
	case line := <-logged:
		for _, part := range parts {
			if !strings.Contains(line, part) {
				t.Fatalf("logged %s, want %q", line, part)
			}
		}
	case <-testContext(t).Done():
		t.Fatalf("nothing was logged, want %q", parts)
	}
}

// deadAddress refuses connections. The port of a closed listener would not do, because another test can get it.
const deadAddress = "127.0.0.1:1"

// silentAddress returns a listener that accepts one connection, calls accepted and never responds.
func silentAddress(t *testing.T, accepted func()) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		accepted()
		_, _ = c.Read(make([]byte, 1<<16)) // the request
		_, _ = c.Read(make([]byte, 1))     // until the client disconnects
	}()
	return l.Addr().String()
}

func TestReportsAndWaitsForMissingTopic(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	log, logged := captureLog()
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, log)
	a := newResults()
	a.publish(t.Context(), s, append(numbered("invoices", 0, 50), numbered(topic, 0, 50)...))
	a.publish(t.Context(), s, append(numbered(topic, 50, 50), numbered("invoices", 50, 50)...)) // is not held up
	harness.Eventually(t, "the other topic's records are stored", func() bool { return len(read(t, cluster.ListenAddrs(), topic)) == 100 })
	wantLog(t, logged, `"warn"`, "does not exist", "invoices", "outboxd setup --topics invoices")
	wantBlocker(t, s, "does not exist", `"invoices"`, "outboxd setup --topics invoices")
	if err := cluster.CreateTopic("invoices", 5, nil); err != nil {
		t.Fatal(err)
	}
	wantLog(t, logged, `"info"`, "now exists", "invoices")
	a.wantDelivered(t)
	harness.Eventually(t, "the blocker is cleared", func() bool { what, _ := s.Waiting(); return what == "" })
	wantExact(t, read(t, cluster.ListenAddrs(), "invoices"), 100, 5)
	wantExact(t, read(t, cluster.ListenAddrs(), topic), 100, 12)
	if len(logged) != 0 {
		t.Fatalf("unexpected log line: %s", <-logged)
	}
}

// wantBlocker waits until the sink reports a blocker, which must contain the parts.
func wantBlocker(t *testing.T, s *kafka.Sink, parts ...string) {
	t.Helper()
	reported := ""
	harness.Eventually(t, "the sink reports a blocker", func() bool {
		what, fix := s.Waiting()
		reported = what + ". " + fix.String()
		return what != "" && fix.String() != ""
	})
	for _, part := range parts {
		if !strings.Contains(reported, part) {
			t.Errorf("blocker = %q, want %q", reported, part)
		}
	}
}

// A broker that keeps returning errors is reported with a fix until it recovers.
func TestReportsStalledPartitionOrCoordinator(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		fault kfake.Fault
		once  bool // in a transaction
		parts []string
	}{
		{"partition", kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: -1}, false, []string{"accepts no events", topic, "min.insync.replicas"}},
		{"coordinator", kfake.Fault{Keys: []kmsg.Key{kmsg.AddPartitionsToTxn}, Err: kerr.CoordinatorNotAvailable, Count: -1}, true, []string{"coordinator", "__transaction_state"}},
		{"markers of the last transaction", kfake.Fault{Keys: []kmsg.Key{kmsg.AddPartitionsToTxn}, Err: kerr.ConcurrentTransactions, Count: -1}, true, []string{"coordinator", "in-sync", "describe --transactional-id stalled-"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := fake(t)
			config := kafka.Config{Brokers: cluster.ListenAddrs()}
			if c.once {
				config.TransactionalID, config.TransactionTimeout = harness.Unique("stalled-"), time.Minute
			}
			s := open(t, config, zap.NewNop())
			fault := cluster.Fault(c.fault)
			a := newResults()
			returned := make(chan struct{})
			go func() {
				a.publish(t.Context(), s, numbered(topic, 0, 100))
				close(returned)
			}()
			wantBlocker(t, s, c.parts...)
			if !c.once { // a transaction stalls before anything is sent
				u, ok := s.Oldest()
				if !ok || u.Topic != topic || u.Partition < 0 || u.Tries < 1 || u.ID == "" || u.Since.IsZero() || !strings.Contains(u.Err, "NOT_ENOUGH_REPLICAS") && !strings.Contains(u.Err, "in-sync replicas") {
					t.Errorf("Oldest = %+v, %t", u, ok)
				}
			}
			fault.Remove()
			<-returned
			a.wantDelivered(t)
			if u, ok := s.Oldest(); ok {
				t.Errorf("Oldest = %+v, want none", u)
			}
			harness.Eventually(t, "the blocker is cleared", func() bool {
				what, _ := s.Waiting()
				return what == ""
			})
		})
	}
}

func TestReportsLeaderlessPartitionsUntilRecovery(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)
	if what, _ := s.Waiting(); what != "" {
		t.Errorf("unexpected blocker: %s", what)
	}
	var hasLeader atomic.Bool
	cluster.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if hasLeader.Load() {
			return nil, nil, false
		}
		response := req.ResponseKind().(*kmsg.MetadataResponse)
		for id, address := range cluster.ListenAddrs() {
			b := kmsg.NewMetadataResponseBroker()
			host, port, _ := net.SplitHostPort(address)
			n, _ := strconv.Atoi(port)
			b.NodeID, b.Host, b.Port = int32(id), host, int32(n)
			response.Brokers = append(response.Brokers, b)
		}
		for _, requested := range req.(*kmsg.MetadataRequest).Topics {
			found := kmsg.NewMetadataResponseTopic()
			found.Topic, found.ErrorCode = requested.Topic, kerr.LeaderNotAvailable.Code
			response.Topics = append(response.Topics, found)
		}
		return response, nil, true
	})
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) { // once
		return nil, errors.New("cut"), true
	})
	a.publish(t.Context(), s, numbered(topic, 100, 100))
	wantBlocker(t, s, "leader", topic, "brokers")
	harness.Eventually(t, "attempts are counted", func() bool {
		u, ok := s.Oldest()
		return ok && u.Topic == topic && u.ID != "" && u.Tries > 0
	})
	hasLeader.Store(true)
	a.wantDelivered(t)
	harness.Eventually(t, "the blocker is cleared", func() bool {
		what, _ := s.Waiting()
		return what == ""
	})
}

// Even with auto.create.topics.enable, a lookup must not create the topic.
func TestLookupDoesNotAutoCreateTopic(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.AllowAutoTopicCreation())
	log, logged := captureLog()
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, log)
	a := newResults()
	a.publish(t.Context(), s, numbered("invoices", 0, 1))
	wantLog(t, logged, "does not exist", "invoices")
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := a.all(t)[0]; err == nil {
		t.Fatal("the event was delivered")
	}
	if cluster.TopicInfo("invoices") != nil {
		t.Fatal("the topic was created")
	}
}

func TestCreatesMissingTopicWhenAllowed(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	log, logged := captureLog()
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), CreateTopics: true, TopicPartitions: 7, TopicReplication: 3}, log)
	a := newResults()
	a.publish(t.Context(), s, numbered("invoices", 0, 100))
	a.wantDelivered(t)
	wantExact(t, read(t, cluster.ListenAddrs(), "invoices"), 100, 7)
	wantLog(t, logged, `"info"`, "topic created", "invoices")
	if len(logged) != 0 {
		t.Fatalf("unexpected log line: %s", <-logged)
	}
}

// The topic's events may be parked, in which case no publish would trigger its creation.
func TestFoundCreatesTopic(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), CreateTopics: true, TopicPartitions: 7, TopicReplication: 3}, zap.NewNop())
	harness.Eventually(t, "the topic exists", func() bool {
		exists, err := s.Found(t.Context(), "invoices")
		return exists && err == nil
	})
	if info := cluster.TopicInfo("invoices"); info == nil {
		t.Error("the topic was not created")
	}
}

func TestCreatesTopicWithBrokerDefaults(t *testing.T) {
	t.Parallel()
	name, brokers := harness.Unique("kafkasink-"), harness.Brokers(t)
	harness.DeleteTopicsLater(t, name)
	s := open(t, kafka.Config{Brokers: brokers, CreateTopics: true}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(name, 0, 1000))
	a.wantDelivered(t)
	wantExact(t, read(t, brokers, name), 1000, 6) // the broker's default partition count
}

func TestCreateTopicsReportsCreatedAndExisting(t *testing.T) {
	t.Parallel()
	one, two := harness.Unique("kafkasink-"), harness.Unique("kafkasink-")
	harness.DeleteTopicsLater(t, one, two)
	cfg := kafka.Config{Brokers: harness.Brokers(t), TopicPartitions: 3}
	for _, c := range []struct{ names, created, existing []string }{
		{[]string{one}, []string{one}, nil},
		{[]string{one, two}, []string{two}, []string{one}},
		{[]string{one, two}, nil, []string{one, two}},
	} {
		created, existing, err := kafka.CreateTopics(testContext(t), cfg, c.names)
		if err != nil || !slices.Equal(created, c.created) || !slices.Equal(existing, c.existing) {
			t.Fatalf("CreateTopics(%q) = %q, %q, %v", c.names, created, existing, err)
		}
	}
	if _, _, err := kafka.CreateTopics(testContext(t), cfg, []string{"a/b"}); err == nil || !strings.Contains(err.Error(), "a/b") {
		t.Fatalf("an illegal name: %v", err)
	}
	cfg.TopicReplication = 99
	if _, _, err := kafka.CreateTopics(testContext(t), cfg, []string{harness.Unique("kafkasink-")}); err == nil ||
		!strings.Contains(err.Error(), "server_setting") {
		t.Fatalf("too many replicas: %v", err)
	}
}

func TestCreateTopicsNeedsNoACLForExistingTopic(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	cfg := kafka.Config{Brokers: cluster.ListenAddrs()}
	if _, existing, err := kafka.CreateTopics(testContext(t), cfg, []string{topic}); err != nil || !slices.Equal(existing, []string{topic}) {
		t.Fatalf("existing topic: %q, %v", existing, err)
	}
	if _, _, err := kafka.CreateTopics(testContext(t), cfg, []string{"invoices"}); err == nil || !strings.Contains(err.Error(), "grant_missing") {
		t.Fatalf("new topic: %v", err)
	}
}

func TestCheckReportsReachableBrokers(t *testing.T) {
	t.Parallel()
	brokers := harness.Brokers(t)
	for _, c := range []struct {
		name    string
		brokers []string
		want    []preflight.Status
	}{
		{"all up", brokers, []preflight.Status{preflight.StatusOK, preflight.StatusOK}},
		{"one down", append([]string{deadAddress}, brokers...), []preflight.Status{preflight.StatusWarn, preflight.StatusOK}},
		{"all down", []string{deadAddress}, []preflight.Status{preflight.StatusFail}},
		{"no address", []string{"kafka"}, []preflight.Status{preflight.StatusFail}},
	} {
		results := kafka.Check(testContext(t), kafka.Config{Brokers: c.brokers})
		var got []preflight.Status
		for _, r := range results {
			got = append(got, r.Status)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %+v", c.name, results)
		}
	}
}

// The broker rejects whole batches. The sink isolates the oversized record and delivers the others.
func TestRejectsOnlyTheOversizedRecord(t *testing.T) {
	t.Parallel()
	name, brokers := harness.Unique("kafkasink-"), harness.Brokers(t)
	harness.CreateTopics(t, 1, name)
	harness.SetTopicConfig(t, name, "max.message.bytes", "2000")
	random := rand.NewChaCha8([32]byte{})
	for _, c := range []struct {
		name    string
		sizes   []int
		refused bool
		says    string
	}{
		{"one record", []int{5000}, true, `event "00000000" of table public.outbox`},
		{"several that fit", slices.Repeat([]int{500}, 10), false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			// The linger ensures that the records share a request.
			s := open(t, kafka.Config{Brokers: brokers, Linger: 100 * time.Millisecond}, zap.NewNop())
			batch := numbered(name, 0, len(c.sizes))
			for i, size := range c.sizes {
				batch[i].Value = make([]byte, size)
				_, _ = random.Read(batch[i].Value) // incompressible
			}
			a := newResults()
			a.publish(t.Context(), s, batch)
			err := a.all(t)[0]
			var refusal *sink.Refusal
			if (err != nil) != c.refused || errors.As(err, &refusal) != c.refused || err != nil && !strings.Contains(err.Error(), c.says) {
				t.Fatalf("done(%v)", err)
			}
		})
	}
	if got := read(t, brokers, name); len(got) != 10 {
		t.Fatalf("%d records were stored, want the 10 that fit", len(got))
	}
}

// New partitions are logged once, and used only after all records for the old ones are acknowledged.
func TestAdoptsAddedPartitionsAfterDraining(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	log, logged := captureLog()
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), Refresh: 10 * time.Millisecond}, log)
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)

	var failing atomic.Bool
	failing.Store(true)
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return notEnoughReplicas(r.(*kmsg.ProduceRequest)), nil, failing.Load()
	})
	a.publish(t.Context(), s, numbered(topic, 100, 1))
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	responses, err := kadm.NewClient(client).CreatePartitions(testContext(t), 8, topic)
	if err == nil {
		err = responses.Error()
	}
	if err != nil {
		t.Fatal(err)
	}
	reported, returned := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(returned)
		for n := 101; ; n++ {
			a.publish(t.Context(), s, numbered(topic, n, 1))
			select {
			case <-reported:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	harness.Eventually(t, "a warning about added partitions", func() bool { // a warning about the stalled event may come first
		select {
		case line := <-logged:
			return strings.Contains(line, `"warn"`) && strings.Contains(line, "more partitions") && strings.Contains(line, topic)
		default:
			return false
		}
	})
	close(reported)
	harness.Never(t, "Publish returns while an event is unacknowledged", func() bool {
		select {
		case <-returned:
			return true
		default:
			return false
		}
	})
	failing.Store(false)
	<-returned
	a.publish(t.Context(), s, numbered(topic, 100_000, 200))
	a.wantDelivered(t)
	seen, added := map[string]bool{}, 0
	for _, r := range read(t, cluster.ListenAddrs(), topic) {
		if seen[string(r.Value)] {
			t.Errorf("%s is duplicated", r.Value)
		}
		seen[string(r.Value)] = true
		if r.partition >= 12 {
			added++
		}
	}
	if added == 0 {
		t.Error("the new partitions are not used")
	}
	for len(logged) != 0 {
		if line := <-logged; !strings.Contains(line, "accepts no events") && !strings.Contains(line, "accepts events again") {
			t.Errorf("unexpected log line: %s", line)
		}
	}
}

// notEnoughReplicas returns a response that fails every partition with a retriable error.
func notEnoughReplicas(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
	response := r.ResponseKind().(*kmsg.ProduceResponse)
	for _, topic := range r.Topics {
		to := kmsg.ProduceResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
		for _, p := range topic.Partitions {
			to.Partitions = append(to.Partitions, kmsg.ProduceResponseTopicPartition{Partition: p.Partition, ErrorCode: kerr.NotEnoughReplicas.Code})
		}
		response.Topics = append(response.Topics, to)
	}
	return response
}
