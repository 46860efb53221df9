package rejection

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var deletionCommand = regexp.MustCompile(`(?m)^ +(echo .* kafka-delete-records\.sh .*)$`)

// printedDeletion returns the command that check and parked list both print, or "".
func printedDeletion(f *e2e.Fixture) string {
	f.T.Helper()
	find := func(output string) string {
		if match := deletionCommand.FindStringSubmatch(output); match != nil {
			return match[1]
		}
		return ""
	}
	report := f.Run(0, "check")
	expect.Equal(f.T, "status of the hint as a problem", e2e.ProblemIn(report, "kafka.finished_letters").Status, "")
	list := f.Run(0, "parked", "list")
	f.T.Log(list)
	expect.Equal(f.T, "command of parked list", find(list), find(report))
	return find(report)
}

// ageLetters writes a stopped connector's dead letters again, eight days earlier and at the same offsets. Where a
// transaction has left a gap, it ends one too.
func ageLetters(f *e2e.Fixture, topic string) {
	t := f.T
	t.Helper()
	letters, committed := harness.Records(t, topic), harness.RecordsAt(t, checker.Committed, topic)
	harness.DeleteTopic(t, topic)
	harness.CreateTopic(t, topic, 1, map[string]string{"retention.ms": "-1"})
	options := []kgo.Opt{kgo.SeedBrokers(harness.Brokers(t)...)}
	transactional := f.Level == checker.Committed
	if transactional {
		options = append(options, kgo.TransactionalID(topic))
	}
	client, err := kgo.NewClient(options...)
	require.NoError(t, "connect", err)
	defer client.Close()

	for i, r := range letters {
		if transactional && (i == 0 || r.Offset > letters[i-1].Offset+1) {
			require.NoError(t, "begin", client.BeginTransaction())
		}
		record := &kgo.Record{Topic: topic, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.Add(-8 * 24 * time.Hour)}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
		}
		require.NoError(t, "produce", client.ProduceSync(t.Context(), record).FirstErr())
		require.Equal(t, "offset of the aged letter", record.Offset, r.Offset)
		if transactional && (i == len(letters)-1 || letters[i+1].Offset > r.Offset+1) {
			commit := slices.ContainsFunc(committed, func(c checker.Record) bool { return c.Offset == r.Offset })
			require.NoError(t, "end the transaction", client.EndTransaction(t.Context(), kgo.TransactionEndTry(commit)))
		}
	}
}

// keysOf returns the keys of the records that a topic still has.
func keysOf(t *testing.T, topic string) string {
	t.Helper()
	var keys []string
	for _, r := range harness.Records(t, topic) {
		keys = append(keys, string(r.Key))
	}
	return strings.Join(keys, ",")
}

// publishedIDs returns the ids of an aggregate's records, in order.
func publishedIDs(f *e2e.Fixture, key string) string {
	f.T.Helper()
	var ids []string
	for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics[0]) {
		if string(r.Key) == key {
			ids = append(ids, e2e.EventID(r))
		}
	}
	return strings.Join(ids, " ")
}

//test:tier nightly=mysql
func TestPrintedCommandDeletesFinishedLetters(t *testing.T) {
	variants := []e2e.Variant{e2e.On("postgres"), {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName()
		if !v.IsPostgres() {
			f.ExactlyOnce()
		}
		topic := f.WithLimitedTopics().WithDeadLetter()
		if !v.IsPostgres() {
			harness.CreateTopic(t, topic, 1, map[string]string{"retention.ms": "-1"})
			producer := e2e.Republish(t, checker.Record{Topic: topic, Key: []byte("aborted")}, nil, kgo.TransactionalID(topic))
			require.NoError(t, "abort", producer.EndTransaction(t.Context(), kgo.TryAbort))
		}
		entry := func(key string) string { return f.Topics[0] + "/" + key }
		p := f.StartActive()
		parked := 0
		park := func(key string) {
			f.CommitEvent(key, 30000)
			f.CommitEvent(key, 1)
			parked += 2
			waitParkedEvents(t, p, parked)
		}
		for _, key := range []string{"released", "parked", "dropped", "behind"} {
			park(key)
			time.Sleep(time.Second) // the next entry would otherwise begin at the same cached offset
		}
		f.SetSizeLimit("1000000")
		f.Run(0, "parked", "release", entry("released"), "--yes")
		f.Run(0, "parked", "release", entry("behind"), "--yes")
		f.Run(0, "parked", "drop", entry("dropped"), "--yes", "--reason", "test")
		expect.Equal(t, "command for recent letters", printedDeletion(f), "")
		p.Stop(t)
		ageLetters(f, topic)

		deleteAsPrinted := func(remaining string) {
			command := printedDeletion(f)
			require.Equal(t, "a command is printed", command != "", true)
			harness.RunKafkaCommand(t, command)
			expect.Equal(t, "remaining letters", keysOf(t, topic), remaining)
			expect.Equal(t, "command after the deletion", printedDeletion(f), "")
		}
		p = f.StartActive()
		deleteAsPrinted("parked,parked,dropped,dropped,behind,behind")
		p.Stop(t)

		p = f.StartActive()
		f.Verify(0, "--wait").RequireCounts(t, "on the truncated topic", map[string]int{"parked": 2, "skipped": 2})
		f.Run(0, "parked", "release", entry("parked"), "--yes")
		expect.Equal(t, "order of the released events", publishedIDs(f, "parked"), "3 4")
		deleteAsPrinted("dropped,dropped,behind,behind")

		// The manual's way for the others.
		steps := strings.NewReplacer("outbox.dead-letter", topic, "kafka:9092", harness.Brokers(t)[0]).
			Replace(e2e.CodeBlocks(t, "operate/rejected-events.md", "Deleting dead letters", "sh")[1])
		for line := range strings.Lines(steps) {
			if arguments, own := strings.CutPrefix(strings.TrimSpace(line), "outboxd "); own {
				f.RunInShell(arguments)
			} else {
				harness.RunKafkaCommand(t, line)
			}
		}
		expect.Equal(t, "letters after the manual's steps", keysOf(t, topic), "")
		p.Stop(t)

		if v.IsPostgres() { // MySQL's log is shared with other tests
			f.CommitEvent("gap", 1)
			f.LosePosition()
			f.Run(0, "recover", "--yes")
			f.WaitKey("gap")
			expect.Lacks(t, "published keys", strings.Join(f.PublishedKeys(), " "), "dropped")
		}
		f.Verify(0)
		f.Run(0, "teardown", "--yes")
		p = f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		f.CommitEvent("again", 1)
		f.WaitKey("again")
		p.Stop(t)
	})
}

// The deletion note outlasts the letters that it gives up, and is deleted with them only once it is old too.
//
//test:tier nightly
func TestFirstStartAfterTeardownOnATruncatedTopic(t *testing.T) {
	t.Parallel()
	f := newParkedFixture(t, "postgres", e2e.InFile)
	topic := f.Env["OUTBOXD_DEAD_LETTER_TOPIC"]
	p := f.StartActive()
	f.Run(0, "parked", "release", "--all", "--yes")
	f.SetSizeLimit("20000")
	f.CommitEvent("dropped", 30000)
	waitParkedEvents(t, p, 1)
	f.Run(0, "parked", "drop", f.Topics[0]+"/dropped", "--yes", "--reason", "test")
	p.Stop(t)
	ageLetters(f, topic)
	p = f.StartActive()
	harness.RunKafkaCommand(t, printedDeletion(f))
	p.Stop(t)

	f.Run(0, "teardown", "--yes")
	expect.Equal(t, "keys of the letter and the note", keysOf(t, topic), "dropped,")
	p = f.StartActive("OUTBOXD_START=" + harness.DatedNow)
	f.CommitEvent("again", 1)
	f.WaitKey("again")
	p.Stop(t)
	f.StartActive()
	expect.Equal(t, "command for a letter that the earlier connector has dropped", printedDeletion(f), "")
}
