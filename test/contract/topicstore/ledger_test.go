package topicstore

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/source"
)

// withLongLedger returns a checkpoint whose ledger needs its own record.
func withLongLedger(position source.Position, fill string) checkpoint.Checkpoint {
	c := at(position)
	c.Ledger = strings.Repeat(fill, 10_000)
	return c
}

func expectLedger(t *testing.T, s checkpoint.Store, want checkpoint.Checkpoint) {
	t.Helper()
	if got, err := s.Load(testContext(t)); err != nil || !got.Equal(want) || got.Ledger != want.Ledger {
		t.Fatalf("loaded the ledger %.10q at %q, %v; want %.10q at %q", got.Ledger, got.Position, err, want.Ledger, want.Position)
	}
}

func TestLongLedgerIsWrittenOnlyWhenItChanges(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	save(t, s, withLongLedger("1", "a"))
	before := p.end(t)
	save(t, s, withLongLedger("2", "a"))
	save(t, p.open(t, name), withLongLedger("3", "a"))
	if n := p.end(t) - before; n != 2 {
		t.Errorf("two saves wrote %d records", n)
	}
	p.foreign(t, 100)
	expectLedger(t, p.open(t, name), withLongLedger("3", "a"))

	// The save in doubt is written, so the ledger that the store last saved is no longer in the topic.
	p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicasAfterAppend, Count: 2})
	expectRetriable(t, s.Save(testContext(t), withLongLedger("4", "b")))
	save(t, s, withLongLedger("5", "a"))
	expectLedger(t, p.open(t, name), withLongLedger("5", "a"))
}

func TestStaleOrDamagedLedgerIsNotUsed(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	other := p.open(t, name).Records(withLongLedger("9", "b"))[0]
	for _, value := range [][]byte{nil, []byte("{"), other.Value} {
		save(t, s, withLongLedger("1", "a"))
		key, withoutLedger := topic.Encode(at("2")) // as a version without a ledger saves it
		p.put(t, string(key), withoutLedger)
		expectLedger(t, s, at("2"))

		save(t, s, withLongLedger("3", "a"))
		p.put(t, string(other.Key), value)
		s = p.open(t, name)
		expectLedger(t, s, at("3"))
	}
}

// A version without a ledger deletes only the records that it knows.
func TestDeleteRemovesOrphanedRecords(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	save(t, s, withLongLedger("1", "a"))
	if err := s.SavePurgeNote(testContext(t), checkpoint.PurgeNote{At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	p.put(t, name+"/place", nil)
	p.put(t, name+"/birth", nil)
	expectNone(t, s)
	if err := s.Delete(testContext(t)); err != nil {
		t.Fatal(err)
	}
	newest := map[string]int{}
	for _, r := range p.records(t) {
		newest[string(r.Key)] = len(r.Value)
	}
	for key, size := range newest {
		if size > 0 {
			t.Errorf("%s remains", key)
		}
	}
}

func TestLedgerLimitFollowsTopic(t *testing.T) {
	t.Parallel()
	p := onReal(t)
	p.create(t, 1, map[string]string{"cleanup.policy": "compact", "max.message.bytes": "20000"})
	s := p.open(t, name)
	save(t, s, withLongLedger("1", "a"))
	if n := s.LedgerLimit(); n != 10_000 {
		t.Errorf("the limit is %d", n)
	}
}
