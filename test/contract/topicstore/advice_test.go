package topicstore

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A mistyped name may be another application's topic, which must be neither deleted nor compacted.
func TestAdviceProtectsAnotherApplicationsTopic(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int32{1, 2} {
		p := onReal(t)
		p.create(t, partitions, nil)
		p.put(t, "order-1", []byte("{}"))
		_, err := p.open(t, name).Load(testContext(t))
		f := fault.As(err)
		if f == nil || !strings.HasPrefix(f.Fix.String(), "Check OUTBOXD_CHECKPOINT") || strings.Contains(f.Fix.String(), "delete it") || strings.Contains(f.Fix.String(), "--alter") {
			t.Errorf("%d partitions: %#v", partitions, f)
		}
	}
}

func TestPrintedCommandsLetTheTopicAcceptSaves(t *testing.T) {
	t.Parallel()
	for setting, restrict := range map[string]func(t *testing.T, topic string){
		"max.message.bytes=1048576": func(t *testing.T, topic string) {
			t.Helper()
			harness.SetTopicConfig(t, topic, "max.message.bytes", "100")
		},
		"message.timestamp.type=LogAppendTime": func(t *testing.T, topic string) {
			t.Helper()
			harness.LimitTimestamps(t, topic, 0) // as if this host's clock were wrong
		},
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			p := onReal(t)
			p.create(t, 1, map[string]string{"cleanup.policy": "compact"})
			restrict(t, p.topic)
			var err error
			trySave := func() error { return p.open(t, name).Save(testContext(t), at("1")) }
			harness.Eventually(t, "a save fails", func() bool { // one can arrive within the same millisecond
				err = trySave()
				return err != nil
			})
			expectFault(t, err, fault.CodeServerSetting, fault.ExitConfig, "--add-config "+setting)
			harness.RunKafkaFix(t, fault.As(err).Fix.String())
			harness.Eventually(t, "a save succeeds", func() bool { return trySave() == nil })
			expect(t, p.open(t, name), at("1"))
		})
	}
}

func TestCreatesTopicWithoutRejectedOptionalSettings(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	p.fake.ControlKey(int16(kmsg.CreateTopics), func(r kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		response := r.ResponseKind().(*kmsg.CreateTopicsResponse)
		response.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: p.topic, ErrorCode: kerr.PolicyViolation.Code}}
		return response, nil, len(r.(*kmsg.CreateTopicsRequest).Topics[0].Configs) > 1
	})
	save(t, p.open(t, name), at("1"))
	if got := p.settings(t); got["cleanup.policy"] != "compact" {
		t.Errorf("settings %v", got)
	}
}

func TestLoadWaitsOutThrottling(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	save(t, p.open(t, name), at("1"))
	for range 3 {
		p.fake.ControlKey(int16(kmsg.Fetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
			response := r.ResponseKind().(*kmsg.FetchResponse)
			response.ThrottleMillis = 10
			return response, nil, true
		})
	}
	expect(t, p.open(t, name), at("1"))
}
