package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/source"
)

// checkEventACLs tests the ACLs for publishing to the configured topics, which needs no row in the tables.
// checkRecovery tests those for reading.
func checkEventACLs(ctx context.Context, p *wiring.Parts) (results []preflight.Result) {
	shortfalls, err := routing.EventShortfalls(ctx, p.Config, p.Cluster(), "Write")
	if err != nil {
		return []preflight.Result{warningFor(writeCheck, err)}
	}
	for _, shortfall := range shortfalls {
		results = append(results, shortfallResult(p, shortfall))
	}
	if p.Kafka.CreateTopics {
		for _, name := range routing.EventResources(p.Config) {
			results = append(results, checkCreation(ctx, p, name)...)
		}
	}
	return results
}

func shortfallResult(p *wiring.Parts, shortfall *kafkaconn.Shortfall) preflight.Result {
	fix := p.Cluster().GrantFix("Write", kafkaconn.Topic, shortfall.Names...)
	r := preflight.Fail(writeCheck, shortfall.String(), fix)
	if !shortfall.Certain { // the connector may never use the topics that lack the ACL
		r.Status = preflight.StatusWarn
		r.Found += "; events would be rejected, unless each new topic has its own"
	}
	return preflight.WithSubject(shortfall.Names[0], r)
}

func checkCheckpointACLs(ctx context.Context, p *wiring.Parts) preflight.Result {
	return kafka.CheckACLs(ctx, p.SinkConfig(), checkpointACLCheck, p.Checkpoint.Topic, "Read Write")
}

// checkCreation returns a result if the connector may write to a missing topic but not create it.
// A name that ends in * is a prefix. Its topics may all exist already, so it gets only a warning.
func checkCreation(ctx context.Context, p *wiring.Parts, name string) []preflight.Result {
	conn := p.Cluster()
	probe := kafkaconn.ProbeName(name) // for a prefix, a made-up topic that has it
	topic, err := kafka.Inspect(ctx, p.SinkConfig(), probe)
	if err != nil || !isMissing(topic) || !conn.CreationDenied(ctx, probe) {
		return nil
	}

	r := preflight.Fail(writeCheck,
		fmt.Sprintf("OUTBOXD_KAFKA_CREATE_TOPICS is true, but the ACL to create %q is missing", name),
		conn.GrantFix("Create", kafkaconn.Topic, name))
	if strings.HasSuffix(name, "*") {
		r.Status = preflight.StatusWarn
	}
	return []preflight.Result{preflight.WithSubject("creating "+name, r)} // the Write ACL has the same id
}

// isMissing reports whether kafka.Inspect found that the topic does not exist.
func isMissing(t kafka.Topic) bool { return t.Partitions == 0 }

// topicResults checks the topic that m, the message made from a table's newest row, would be sent to.
func topicResults(ctx context.Context, p *wiring.Parts, m *sink.Message, load checkpointLoader) []preflight.Result {
	cfg := p.SinkConfig()
	if acl := kafka.CheckACLs(ctx, cfg, writeCheck, m.Topic, "Write"); acl.Status != preflight.StatusOK {
		return []preflight.Result{preflight.WithSubject(m.Topic, acl)}
	}
	topic, err := kafka.Inspect(ctx, cfg, m.Topic)
	if err != nil {
		return []preflight.Result{warningFor(topicCheck, err)}
	}
	if isMissing(topic) {
		return missingTopicResults(ctx, p, m.Topic, load)
	}
	if m.Pinned && m.Partition >= topic.Partitions {
		return []preflight.Result{preflight.Warn(topicCheck,
			fmt.Sprintf("the newest row specifies partition %d, but topic %q has %d partitions", m.Partition, m.Topic, topic.Partitions),
			fault.Run("", kafka.PartitionsCommand(cfg, m.Topic, m.Partition+1)),
			fault.Do("Or remove the partition from OUTBOXD_COLUMN_PLACEMENT."))}
	}

	results := []preflight.Result{preflight.OK(topicCheck, describeDestination(cfg, m, topic))}
	results = append(results, singleReplica(ctx, p.Cluster(), m.Topic, topic)...)
	if topic.Retention > 0 && time.Since(m.Timestamp) > topic.Retention {
		results = append(results, preflight.Warn(retentionCheck,
			fmt.Sprintf("the newest row's timestamp is %s, but topic %q retains records for only %s: Kafka may delete such a record immediately",
				m.Timestamp.UTC().Format(time.RFC3339), m.Topic, topic.Retention),
			fault.Do("Unset OUTBOXD_COLUMN_TIMESTAMP to use the commit time."),
			fault.Run("", cfg.Cluster().AlterCommand(m.Topic, "retention.ms=-1"))))
	}
	return results
}

func describeDestination(cfg kafka.Config, m *sink.Message, topic kafka.Topic) string {
	destination := "any partition"
	switch {
	case m.Pinned:
		destination = fmt.Sprintf("partition %d", m.Partition)
	case m.Key != nil:
		destination = fmt.Sprintf("partition %d", partitioner.Named(cfg.Partitioner).Partition(m.Key, topic.Partitions))
	}
	text := fmt.Sprintf("the newest row's record goes to %s of %d in topic %q", destination, topic.Partitions, m.Topic)
	if topic.Compacted {
		text += ", which is compacted, so Kafka keeps only the last event of each aggregate"
	}
	return text
}

// missingTopicResults says what would happen to an event whose topic does not exist.
func missingTopicResults(ctx context.Context, p *wiring.Parts, name string, load checkpointLoader) []preflight.Result {
	saved, err := load()
	if evidence.AnyEnd(savedEnds(ctx, p, saved)[name]) {
		r := preflight.Warn(topicCheck, fmt.Sprintf("topic %q was deleted", name), cmdline.DeletedTopic)
		r.Err = errTopicDeleted
		if stopsAtMissingTopic(p.Config, load) {
			r.Status = preflight.StatusFail
		}
		return []preflight.Result{preflight.WithSubject(name, r)}
	}
	if p.Kafka.CreateTopics {
		if denial := checkCreation(ctx, p, name); denial != nil {
			return denial
		}
		found := fmt.Sprintf("topic %q does not exist; it will be created for its first event", name)
		return []preflight.Result{preflight.OK(topicCheck, found)}
	}

	r := preflight.Warn(topicCheck,
		fmt.Sprintf("topic %q does not exist: its events would wait for it and then be rejected", name),
		fault.Run("To create it, run:", "outboxd setup --topics "+cmdline.ShellWord(name)),
		fault.Run("If outboxd may not create topics, add a Kafka administrator's --command-config and run:",
			kafka.CreateCommand(p.SinkConfig(), name)))
	isFirstStart := errors.Is(err, checkpoint.ErrNone) || (err == nil && saved.Intent())
	if isFirstStart && !slices.Contains(configuredTopics(p.Config).own, name) { // a row has named it
		r.Add(fault.Do("check sees only the topics of recent rows. Create those of older rows too, or set OUTBOXD_KAFKA_CREATE_TOPICS=true."))
	}
	if stopsAtMissingTopic(p.Config, load) {
		r.Status = preflight.StatusFail
	}
	return []preflight.Result{preflight.WithSubject(name, r)}
}

var errTopicDeleted = errors.New("the topic was deleted")

// savedEnds returns how far the connector has written today's topics.
func savedEnds(ctx context.Context, p *wiring.Parts, saved checkpoint.Checkpoint) evidence.Ends {
	if saved.Offsets == "" {
		return nil
	}
	state, _ := evidence.Load(saved) // it has the ends even if the ledger cannot be parsed
	return state.Ends(ctx, p.Today())
}

// suspectDeletion adds to the results for missing topics that they may have been deleted. It is for a connector that has
// already run with these settings.
func suspectDeletion(results []preflight.Result) {
	for i, r := range results {
		if r.ID == topicCheck && r.Subject() != "" && !errors.Is(r.Err, errTopicDeleted) {
			results[i] = withFix(r, cmdline.DeletedTopicFix, r.Fix.Advice())
		}
	}
}

// stopsAtMissingTopic reports whether the next start is certain to stop at a missing topic. That the topic of a table's
// newest row is missing does not show this, because the row may be old, and no event may need the topic.
func stopsAtMissingTopic(c *config.Config, load checkpointLoader) bool {
	if c.OnReject != "stop" || c.MayPark() { // the connector would carry on without the event
		return false
	}
	saved, err := load()
	switch {
	case err != nil && !errors.Is(err, checkpoint.ErrNone):
		return false // another check reports that
	case saved.Refused != nil: // publishing has stopped at a rejected event, which the next start tries again
		return saved.Refused.Reason == sink.ReasonUnknownTopic && !saved.Refused.Skip
	}
	publishesAllRows := c.StartMode() == source.StartSnapshot && c.Snapshot.Where == ""
	return saved.Intent() && publishesAllRows
}

// eventTopics is what is known of a connector's topics before it publishes. A topic's name usually depends on the row,
// so the checks that examine the existing topics have to work out which ones are the connector's.
type eventTopics struct {
	own         []string      // the topics that the connector is known to publish to
	ends        evidence.Ends // of those that it has written to
	patterns    []string      // for path.Match; another application's topics can match too
	namedByRows bool          // a template has no fixed text, so only rows can show its topics
	isState     func(topic string) bool
}

// configuredTopics returns what the settings alone say about the topics.
func configuredTopics(c *config.Config) (t eventTopics) {
	t.isState = c.IsStateTopic
	for _, e := range routing.EventSettings(c) {
		pattern := routing.TopicPattern(e)
		switch {
		case !strings.Contains(pattern, "*"):
			t.own = append(t.own, pattern)
		case strings.Trim(pattern, "*._-") == "": // such as "*.*", which would match other applications' topics
			t.namedByRows = true
		default:
			t.patterns = append(t.patterns, pattern)
		}
	}
	return t
}

// addRows adds the topics of some rows.
func (t *eventTopics) addRows(c *config.Config, rows []source.Row) {
	router, err := routing.NewRouter(c)
	if err != nil {
		return
	}
	for _, row := range rows {
		if !router.Selects(&row) {
			continue
		}
		if messages, err := router.Route([]source.Row{committedAt(row, time.Now())}, nil); err == nil && !slices.Contains(t.own, messages[0].Topic) {
			t.own = append(t.own, messages[0].Topic)
		}
	}
}

// existing returns the topics that have several partitions according to counts, and those that have one.
// counts has the partition count of every existing topic. Each list has the connector's own topics first, then those
// that match a pattern, and no others.
func (t *eventTopics) existing(counts map[string]int) (partitioned, single []string) {
	var own, matching []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		matches := func(pattern string) bool {
			matched, _ := path.Match(pattern, name) // a malformed pattern yields no valid topic name either
			return matched
		}
		switch {
		case t.isState(name):
		case slices.Contains(t.own, name):
			own = append(own, name)
		case slices.ContainsFunc(t.patterns, matches):
			matching = append(matching, name)
		}
	}
	for _, name := range slices.Concat(own, matching) {
		if counts[name] > 1 {
			partitioned = append(partitioned, name)
		} else {
			single = append(single, name)
		}
	}
	return partitioned, single
}
