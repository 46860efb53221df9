package topicstore

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestFirstSaveCreatesTopic(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		s := p.open(t, name)
		expectNone(t, s)
		if err := s.Check(testContext(t)); err != nil {
			t.Fatalf("Check: %v", err)
		}
		if p.exists(t) {
			t.Fatal("Load or Check created the topic")
		}
		save(t, s, at(""))
		ends, err := p.admin.ListEndOffsets(testContext(t), p.topic)
		if err != nil || len(ends[p.topic]) != 1 {
			t.Fatalf("%+v, %v; want one partition", ends, err)
		}
		if got := p.settings(t); got["cleanup.policy"] != "compact" || got["segment.bytes"] != "1048576" {
			t.Fatalf("settings %v", got)
		}

		before := p.end(t)
		if err := s.Check(testContext(t)); err != nil {
			t.Fatalf("Check: %v", err)
		}
		if p.end(t) != before {
			t.Fatal("Check wrote something")
		}
	})
}

func TestCreateIsIdempotent(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		cfg := p.config(name)
		cfg.CreateTopic = false
		s := open(t, cfg)
		for _, want := range []bool{true, false} {
			if created, err := s.Create(testContext(t)); err != nil || created != want {
				t.Fatalf("Create: %t, %v; want %t", created, err, want)
			}
		}
		expectNone(t, s)
		save(t, s, at("1"))
		expect(t, s, at("1"))
	})
}

func TestMissingTopicNeedsSetupWithoutCreateTopic(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		cfg := p.config(name)
		cfg.CreateTopic = false
		s := open(t, cfg)
		expectNone(t, s)
		for _, err := range []error{s.Check(testContext(t)), s.Save(testContext(t), at(""))} {
			expectFault(t, err, fault.CodeSetupNeeded, fault.ExitConfig, "kafka-topics.sh", "cleanup.policy=compact", p.topic)
		}
		if err := s.Delete(testContext(t)); err != nil {
			t.Fatalf("Delete: %v", err)
		}
		if p.exists(t) {
			t.Fatal("the topic was created")
		}
	})
}

func TestRejectsUnsuitableTopics(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		partitions int32
		policy     string
		found, fix string
	}{
		{"two partitions", 2, "compact", "2 partitions", "--partitions 1"},
		{"not compacted", 1, "delete", `cleanup.policy is "delete"`, "--alter --topic"},
		{"compacted and deleted", 1, "compact,delete", `cleanup.policy is "compact,delete"`, "--add-config cleanup.policy=compact"},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachBroker(t, func(t *testing.T, p *fixture) {
				p.create(t, c.partitions, map[string]string{"cleanup.policy": c.policy})
				s := p.open(t, name)
				_, load := s.Load(testContext(t))
				_, create := s.Create(testContext(t))
				for _, err := range []error{load, create, s.Check(testContext(t)), s.Save(testContext(t), at("1")), s.Delete(testContext(t))} {
					expectFault(t, err, fault.CodeConfig, fault.ExitConfig, c.found, p.topic, c.fix)
				}
			})
		})
	}
}

func TestFixedTopicWorksWithoutRestart(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		p.create(t, 1, map[string]string{"cleanup.policy": "delete"})
		s := p.open(t, name)
		_, err := s.Load(testContext(t))
		expectFault(t, err, fault.CodeConfig, fault.ExitConfig)
		p.set(t, "cleanup.policy", "compact")
		expectNone(t, s)
		save(t, s, at("1"))
	})
}

func TestInvalidTopicNameIsAFault(t *testing.T) {
	t.Parallel()
	cfg := onReal(t).config(name)
	cfg.Topic = "what/ever"
	_, err := open(t, cfg).Load(testContext(t))
	expectFault(t, err, fault.CodeConfig, fault.ExitConfig)
}
