package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/sink"
)

// topics knows which topics exist. An unknown one is named in the log at once,
// made when that is allowed, and else waited for, as long as OUTBOXD_REJECT_AFTER: the
// producer alone would retry it for ever in silence.
type topics struct {
	cfg    Config
	client sarama.Client // gives up at once; the waiting is ours
	log    *zap.Logger
	known  map[string]bool // of the goroutine that publishes, as last is
	last   string          // the topic last found known, so a run of events costs no look-up
	missed obstacle        // what is waited for

	mu    sync.Mutex
	said  map[string]string    // topic -> what the log last said of it
	why   map[string]hindrance // topic -> the same with its particulars, for the status
	since map[string]absence   // topics that are not there, or that we may not see
}

type absence struct {
	at      time.Time
	unknown bool // it does not exist
}

// asideAfter is how long all events wait for a topic that does not exist, in transactions, before those of that topic are
// refused to wait elsewhere. A look comes at that time.
const asideAfter = 1500 * time.Millisecond

// wait returns when every topic of msgs is there, or stop is closed (with nil), or
// with why not. Everything in the batch waits, and what comes behind it.
func (t *topics) wait(ctx context.Context, stop <-chan struct{}, msgs []sink.Message) error {
	missing := t.missing(msgs)
	if len(missing) == 0 {
		return nil
	}
	defer t.missed.clear()
	pause := 100 * time.Millisecond
	for {
		var left []*sink.Message
		for _, m := range missing {
			there, err := t.look(m)
			if err != nil {
				return cmp.Or(t.early(ctx, []*sink.Message{m}), err)
			}
			if !there {
				left = append(left, m)
			} else {
				t.known[m.Topic] = true
			}
		}
		if len(left) == 0 {
			return nil
		}
		if err := t.early(ctx, left); err != nil {
			return err
		}
		missing = left
		names := make([]string, len(left))
		for i, m := range left {
			names[i] = m.Topic
		}
		t.tell(names)
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
			pause = min(2*pause, 5*time.Second)
		case <-stop:
			timer.Stop()
			return nil
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("wait for topic %q: %w", missing[0].Topic, ctx.Err())
		}
	}
}

// early refuses the first of these messages whose topic does not exist, if it can wait elsewhere: here all others would
// wait with it.
func (t *topics) early(ctx context.Context, left []*sink.Message) error {
	for _, m := range left {
		t.mu.Lock()
		gone := t.since[m.Topic]
		t.mu.Unlock()
		if !gone.unknown || time.Since(gone.at) < asideAfter || m.Topic == t.cfg.DeadLetterTopic {
			continue
		}
		if t.cfg.Aside == nil || !t.cfg.Aside(ctx) {
			return nil
		}
		return refused(m, &sink.Refusal{
			Message: m, TopicWide: true, Early: true, Reason: ReasonUnknownTopic,
			Detail: fmt.Sprintf("topic %q does not exist", m.Topic), Fix: t.cfg.missingTopicFix(m.Topic),
		})
	}
	return nil
}

// missing gives the first message of each topic that isn't known.
func (t *topics) missing(msgs []sink.Message) (first []*sink.Message) {
next:
	for i := range msgs {
		topic := msgs[i].Topic
		if topic == t.last {
			continue
		}
		if t.known[topic] {
			t.last = topic
			continue
		}
		for _, m := range first {
			if m.Topic == topic {
				continue next
			}
		}
		first = append(first, &msgs[i])
	}
	return first
}

// look asks for the topic of m, and makes it where that is allowed. The error
// is a refusal: asking again is no use, or was none for OUTBOXD_REJECT_AFTER.
func (t *topics) look(m *sink.Message) (bool, error) {
	_, err := t.client.Partitions(m.Topic)
	switch {
	case err == nil:
		t.found(m.Topic)
		return true, nil
	case errors.Is(err, sarama.ErrInvalidTopic):
		return false, t.cfg.failure(err, m)
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed):
		if t.patient(m.Topic, false) {
			t.say(m.Topic, "not allowed to look up topic, trying on for OUTBOXD_REJECT_AFTER", "", t.cfg.mayWrite(m.Topic))
			return false, nil
		}
		return false, t.cfg.failure(err, m)
	case !errors.Is(err, sarama.ErrUnknownTopicOrPartition):
		t.mu.Lock()
		delete(t.since, m.Topic) // whether it is there is not known
		t.mu.Unlock()
		t.say(m.Topic, "can't look up topic, waiting", err.Error(), reachFix)
		return false, nil
	}
	patient := t.patient(m.Topic, true)
	switch {
	case !t.cfg.CreateTopics:
		t.say(m.Topic, "topic does not exist, waiting for it", "", fmt.Sprintf(
			"create it, or set OUTBOXD_KAFKA_CREATE_TOPICS=true, or run: outboxd setup --topics %s", m.Topic))
	default:
		t.make(m.Topic)
	}
	if !patient {
		return false, t.cfg.failure(err, m)
	}
	return false, nil
}

// make makes a topic; its partitions have leaders a moment later.
func (t *topics) make(topic string) {
	t.mu.Lock()
	silent := t.said[topic] == ""
	t.mu.Unlock()
	if silent {
		t.say(topic, "topic does not exist, creating it", "OUTBOXD_KAFKA_CREATE_TOPICS=true", "nothing yet")
	}
	if _, err := createTopic(t.client, t.cfg, topic); err != nil {
		fix := "create it, or allow outboxd to; see OUTBOXD_KAFKA_TOPIC_PARTITIONS and OUTBOXD_KAFKA_TOPIC_REPLICATION"
		if kafkaconn.Denied(err) {
			fix = "create it, or: " + t.cfg.conn().Grant("Create", kafkaconn.Topic, topic)
		}
		t.say(topic, "can't create topic, waiting for it", err.Error(), fix)
	}
}

// patient notes that a topic is missing, and reports whether it has not been for too long.
func (t *topics) patient(topic string, unknown bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	gone, ok := t.since[topic]
	if !ok {
		gone.at = time.Now()
	}
	gone.unknown = unknown
	t.since[topic] = gone
	return time.Since(gone.at) < t.cfg.RejectAfter
}

func (t *topics) found(topic string) {
	t.mu.Lock()
	_, waited := t.said[topic]
	delete(t.since, topic)
	delete(t.said, topic)
	delete(t.why, topic)
	t.mu.Unlock()
	if waited {
		t.log.Info("topic is there", zap.String("topic", topic))
	}
}

// say logs a line about a topic unless it was the last one said, and notes it
// for the status. What was found doesn't count: it may hold a port that is
// another one each time.
func (t *topics) say(topic, what, found, fix string) {
	h := hindrance{fmt.Sprintf("%s: %q", what, topic), fix}
	if found != "" {
		h.what += ": " + found
	}
	t.mu.Lock()
	t.why[topic] = h
	again := t.said[topic] == what
	t.said[topic] = what
	t.mu.Unlock()
	if !again {
		t.log.Warn(what, zap.String("topic", topic), zap.String("detail", cmp.Or(found, fix)))
	}
}

// tell names what is waited for, for the status.
func (t *topics) tell(missing []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, topic := range missing {
		if h, ok := t.why[topic]; ok {
			t.missed.set(several(h.what, len(missing)-1), h.fix)
			return
		}
	}
	t.missed.clear()
}

// createTopic makes a topic and reports whether it was made rather than there.
func createTopic(client sarama.Client, cfg Config, topic string) (bool, error) {
	admin, err := sarama.NewClusterAdminFromClient(client) // closing it would close client
	if err != nil {
		return false, err
	}
	err = cfg.spec(topic).Create(func(detail *sarama.TopicDetail) error { return admin.CreateTopic(topic, detail, false) })
	if errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return false, nil
	}
	return err == nil, err
}
