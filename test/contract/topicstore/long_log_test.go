package topicstore

import (
	"errors"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
)

// longLogBytes is the size of the saves that compaction has not removed.
const longLogBytes = 16 << 20

// longLog is a topic whose broker counts the bytes that it sends.
type longLog struct {
	*fixture
	sent atomic.Int64
}

func newLongLog(t *testing.T) *longLog {
	t.Helper()
	l := new(longLog)
	l.fixture = onFake(t, kfake.NumBrokers(1), kfake.ListenFn(counting(&l.sent)))
	l.create(t, 1, map[string]string{"cleanup.policy": "compact"})
	return l
}

// repeat fills the log with saves of c, which s has just saved.
func (l *longLog) repeat(t *testing.T, s *topic.Store, c checkpoint.Checkpoint) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...), kgo.DefaultProduceTopic(l.topic),
		kgo.ProducerBatchMaxBytes(32<<10), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	saved := s.Records(c)[0]
	records := make([]*kgo.Record, longLogBytes/(len(saved.Key)+len(saved.Value)))
	for i := range records {
		records[i] = &kgo.Record{Key: saved.Key, Value: saved.Value}
	}
	if err := client.ProduceSync(testContext(t), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	l.sent.Store(0)
}

// expectScans limits how often the log has been read since it was filled.
func (l *longLog) expectScans(t *testing.T, most float64) {
	t.Helper()
	scans := float64(l.sent.Load()) / longLogBytes
	t.Logf("the log was read %.3f times", scans)
	if scans > most {
		t.Errorf("want at most %.2f", most)
	}
}

func withParked(ids ...string) checkpoint.Checkpoint {
	c := at("1")
	for _, id := range ids {
		c.Parked = append(c.Parked, checkpoint.Parked{ID: id, Topic: "orders", Key: []byte(id), Event: id, Since: c.SavedAt, Events: 1})
	}
	return c
}

// expectWithParked also compares the parked entries. It may be called from any goroutine.
func expectWithParked(t *testing.T, s checkpoint.Store, want checkpoint.Checkpoint) {
	t.Helper()
	got, err := s.Load(testContext(t))
	if err != nil || !got.Equal(want) {
		t.Errorf("Load returned %+v, %v; want %+v", got, err, want)
	}
	if !reflect.DeepEqual(got.Parked, want.Parked) {
		t.Errorf("the parked entries are %+v, want %+v", got.Parked, want.Parked)
	}
}

func TestLoadStopsAtTheOldestParkedEntry(t *testing.T) {
	t.Parallel()
	l := newLongLog(t)
	s := l.open(t, name)
	save(t, s, at("0"))
	l.repeat(t, s, at("0"))
	save(t, s, withParked("a"))
	save(t, s, withParked("a", "b", "c"))
	save(t, s, withParked("a", "c"))
	expectWithParked(t, l.open(t, name), withParked("a", "c"))
	l.expectScans(t, 0.05)
}

// The engine, the warnings and the workers of a process each have a store.
func TestStoresOfAProcessScanTheLogOnce(t *testing.T) {
	t.Parallel()
	l := newLongLog(t)
	s := l.open(t, name)
	want := withParked("a")
	want.Ledger = strings.Repeat("x", 5000) // has a record of its own
	save(t, s, want)
	l.repeat(t, s, want)

	var loads sync.WaitGroup
	for range 2 {
		store := l.open(t, name)
		loads.Go(func() { expectWithParked(t, store, want) })
	}
	loads.Wait()
	if purged, err := l.open(t, name).LoadPurgeNote(testContext(t)); err != nil || !purged.At.IsZero() {
		t.Errorf("LoadPurgeNote returned %v, %v", purged, err)
	}
	if note, err := l.open(t, name).LoadAttachNote(testContext(t)); err != nil || note != "" {
		t.Errorf("the attached record is %q, %v", note, err)
	}
	want.Parked = withParked("a", "b").Parked
	save(t, s, want)
	expectWithParked(t, l.open(t, name), want)
	l.expectScans(t, 1.5)
}

// Purging may ask at each pass, and the index that the stores share does not last.
func TestLossNoteIsSearchedForOnce(t *testing.T) {
	t.Parallel()
	l := newLongLog(t)
	writer, reader := l.open(t, name), l.open(t, name)
	save(t, writer, at("1"))
	expectNote := func(want string) {
		t.Helper()
		got, err := reader.LoadLossNote(testContext(t))
		if err := errors.Join(err, reader.Close()); err != nil || got != want {
			t.Fatalf("the note is %q, %v; want %q", got, err, want)
		}
	}
	expectNote("")
	if err := writer.SaveLossNote(testContext(t), "first"); err != nil {
		t.Fatal(err)
	}
	save(t, writer, at("2"))
	expectNote("first")

	l.repeat(t, writer, at("2"))
	expectNote("first")
	l.sent.Store(0)
	save(t, writer, at("3"))
	expectNote("first")
	l.expectScans(t, 0.001)

	if err := writer.Delete(testContext(t)); err != nil {
		t.Fatal(err)
	}
	expectNote("")
}

func TestNewConnectorScansASharedLogOnce(t *testing.T) {
	t.Parallel()
	l := newLongLog(t)
	other := l.open(t, "other")
	save(t, other, named("other", 1))
	l.repeat(t, other, named("other", 1))
	s := l.open(t, name)
	expectNone(t, s)
	if _, _, err := s.Header(testContext(t), "transaction"); err != nil {
		t.Fatal(err)
	}
	expectNone(t, s)
	save(t, l.open(t, name), at("1"))
	expect(t, s, at("1"))
	l.expectScans(t, 1.5)
}

// A load stops at the counted number of entries, so a stray one would hide an older one.
func TestEntriesOfASaveInDoubtAreCorrected(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	save(t, s, withParked("a", "b"))
	p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicasAfterAppend, Count: 2})
	expectRetriable(t, s.Save(testContext(t), withParked("a", "stray")))
	save(t, s, withParked("a", "b"))
	expectWithParked(t, p.open(t, name), withParked("a", "b"))
}
