package topicstore

import (
	"context"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// singleOwner restricts a topic to the connector that saved first, as the contract suite expects
// of a store. TestConnectorsShareTopic covers the real behavior.
type singleOwner struct {
	*topic.Store
	name  string
	owner *string
}

func (s singleOwner) refuse() error {
	if *s.owner == "" || *s.owner == s.name {
		return nil
	}
	return fault.Position(fault.CodeForeign, "none", nil, "the store belongs to %s", *s.owner)
}

func (s singleOwner) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	if err := s.refuse(); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	return s.Store.Load(ctx)
}

func (s singleOwner) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	if err := s.refuse(); err != nil {
		return err
	}
	err := s.Store.Save(ctx, c)
	if err == nil {
		*s.owner = s.name
	}
	return err
}

func (s singleOwner) Delete(ctx context.Context) error {
	if err := s.refuse(); err != nil {
		return err
	}
	return s.Store.Delete(ctx)
}

//test:tier core
func TestContract(t *testing.T) {
	for _, kind := range []struct {
		name string
		on   func(*testing.T) *fixture
	}{
		{"fake", func(t *testing.T) *fixture { return onFake(t) }},
		{"real", onReal},
	} {
		t.Run(kind.name, func(t *testing.T) {
			checkpointtest.Run(t, func(t *testing.T) checkpointtest.Place {
				p, owner := kind.on(t), ""
				return checkpointtest.Place{
					Open: func(t *testing.T, name string) checkpoint.Store {
						return singleOwner{topic.Open(p.config(name), zap.NewNop()), name, &owner}
					},
					Corrupt: func(t *testing.T) {
						key, value := topic.Encode(at("1"))
						p.put(t, string(key), value[:len(value)/2])
					},
				}
			})
		})
	}
}

func TestConnectorsShareTopic(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		ours, theirs := p.open(t, name), p.open(t, "x"+name)
		other := at("7")
		other.Name = "x" + name
		save(t, ours, at("1"))
		expectNone(t, theirs)
		save(t, theirs, other)
		for i := range 40 {
			other.SavedAt = other.SavedAt.Add(1)
			save(t, theirs, other)
			if i%10 == 0 {
				expect(t, ours, at("1"))
			}
		}
		save(t, ours, at("2"))
		expect(t, theirs, other)
		if err := theirs.Delete(t.Context()); err != nil {
			t.Fatal(err)
		}
		expect(t, p.open(t, name), at("2"))
		expectNone(t, p.open(t, "x"+name))
	})
}

func TestDamagedRecordIsAFault(t *testing.T) {
	t.Parallel()
	_, good := topic.Encode(at("1"))
	other := at("1")
	other.Name = "somebody-else"
	_, foreign := topic.Encode(other)
	for _, c := range []struct {
		name  string
		value []byte
		code  string
	}{
		{"truncated", good[:20], fault.CodeCheckpointUnreadable},
		{"empty", []byte{}, fault.CodeCheckpointUnreadable},
		{"later version", []byte(strings.Replace(string(good), `"version":1`, `"version":2`, 1)), fault.CodeCheckpointUnreadable},
		{"another connector", foreign, fault.CodeForeign},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := onFake(t)
			s := p.open(t, name)
			save(t, s, at("1"))
			p.put(t, name+"/place", c.value)
			for range 2 {
				_, err := s.Load(testContext(t))
				expectFault(t, err, c.code, fault.ExitPosition)
				expectFault(t, p.open(t, name).Save(testContext(t), at("2")), c.code, fault.ExitPosition)
			}
		})
	}
}

// A marker without a checkpoint is a loss, not a first start (I6).
func TestDetectsLostCheckpoint(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		save(t, p.open(t, name), at(""))
		save(t, p.open(t, name), at("1"))
		p.put(t, name+"/place", nil)
		p.foreign(t, 100)

		s := p.open(t, name)
		_, err := s.Load(testContext(t))
		expectFault(t, err, fault.CodePositionLost, fault.ExitPosition,
			name, p.topic, "2001-09-09T01:46:40Z", "checkpoint delete", "OUTBOXD_START")
		expectFault(t, s.Save(testContext(t), at("2")), fault.CodePositionLost, fault.ExitPosition)
		if err := s.Delete(testContext(t)); err != nil {
			t.Fatal(err)
		}
		expectNone(t, s)
		expectNone(t, p.open(t, name))

	})
}

// Parked entries survive a lost or damaged checkpoint and carry over to the next.
func TestSalvageKeepsParkedEntries(t *testing.T) {
	t.Parallel()
	entry := func(id string) checkpoint.Parked {
		return checkpoint.Parked{ID: id, Topic: "orders", Event: "7", Since: at("").SavedAt, Events: 2}
	}
	intact, damaged := entry("orders/1"), entry("orders/2")
	for name, c := range map[string]struct {
		value []byte
		harm  string // key of the record that value replaces
		want  []checkpoint.Parked
	}{
		"lost":            {nil, name + "/place", []checkpoint.Parked{intact, damaged}},
		"truncated":       {[]byte("{"), name + "/place", []checkpoint.Parked{intact, damaged}},
		"entry truncated": {[]byte("{"), name + "/parked/" + damaged.ID, []checkpoint.Parked{intact}},
		"entry lost":      {nil, name + "/parked/" + damaged.ID, []checkpoint.Parked{intact}},
		"undamaged":       {nil, "other/place", []checkpoint.Parked{intact, damaged}},
	} {
		t.Run(name, func(t *testing.T) {
			p := onFake(t)
			before, after := at("1"), at("2")
			before.Parked = []checkpoint.Parked{intact, damaged}
			save(t, p.open(t, before.Name), before)
			p.put(t, c.harm, c.value)

			s := p.open(t, before.Name)
			var err error
			if after.Parked, err = s.Salvage(testContext(t)); err != nil || !reflect.DeepEqual(after.Parked, c.want) {
				t.Fatalf("%+v, %v", after.Parked, err)
			}
			save(t, s, after)
			if got, err := p.open(t, before.Name).Load(testContext(t)); err != nil || !reflect.DeepEqual(got, after) {
				t.Errorf("%+v, %v", got, err)
			}
			p.put(t, before.Name+"/place", nil)
			_, err = p.open(t, before.Name).Load(testContext(t))
			expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)
		})
	}
}

func TestEveryFreshStartWritesMarker(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		begin func(t *testing.T, p *fixture, s *topic.Store)
	}{
		{"first start", func(t *testing.T, p *fixture, s *topic.Store) {}},
		{"after a delete", func(t *testing.T, p *fixture, s *topic.Store) {
			save(t, s, at("1"))
			if err := s.Delete(testContext(t)); err != nil {
				t.Fatal(err)
			}
		}},
		{"after a loss and a delete", func(t *testing.T, p *fixture, s *topic.Store) {
			save(t, s, at("1"))
			p.put(t, name+"/place", nil)
			if err := s.Delete(testContext(t)); err != nil {
				t.Fatal(err)
			}
		}},
		{"in a recreated topic", func(t *testing.T, p *fixture, s *topic.Store) {
			for range 3 {
				save(t, s, at("1"))
			}
			p.delete(t)
			p.create(t, 1, map[string]string{"cleanup.policy": "compact"})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachBroker(t, func(t *testing.T, p *fixture) {
				s := p.open(t, name)
				c.begin(t, p, s)
				saveWithRetry(t, s, at("2"))
				expect(t, p.open(t, name), at("2"))
				p.put(t, name+"/place", nil)
				_, err := p.open(t, name).Load(testContext(t))
				expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)
			})
		})
	}
}

// Deleting the topic also deletes the marker. docs/guarantees.md documents this limit.
func TestDeletedTopicLooksLikeFirstStart(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		running := p.open(t, name)
		save(t, running, at("1"))
		p.delete(t)
		expectNone(t, p.open(t, name))
		if p.exists(t) {
			t.Fatal("Load created the topic")
		}

		// The active instance saves again, with a new marker.
		save(t, running, at("2"))
		expect(t, p.open(t, name), at("2"))
		p.put(t, name+"/place", nil)
		_, err := p.open(t, name).Load(testContext(t))
		expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)
	})
}

func TestSaveLoadsTopicCreatedByAnotherInstance(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		s := p.open(t, name)
		expectNone(t, s)
		other := p.open(t, name)
		save(t, other, at("5"))
		expectRetriable(t, s.Save(testContext(t), at("1")))
		expect(t, s, at("5"))
		save(t, s, at("6"))
		expect(t, other, at("6"))
	})
}

func TestTextThatJSONWouldAlterIsNotSaved(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	expectRetriable(t, p.open(t, name).Save(testContext(t), at("\xff")))
	expectNone(t, p.open(t, name))
}

func TestOtherInstancesSaveIsSeen(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		one, two := p.open(t, name), p.open(t, name)
		for i := range 6 {
			c := at(source.Position(strconv.Itoa(i)))
			save(t, one, c)
			expect(t, two, c)
			one, two = two, one
		}
	})
}
