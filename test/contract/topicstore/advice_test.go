package topicstore

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/fault"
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
		if f == nil || !strings.HasPrefix(f.Fix, "Check OUTBOXD_CHECKPOINT") || strings.Contains(f.Fix, "delete it") || strings.Contains(f.Fix, "--alter") {
			t.Errorf("%d partitions: %#v", partitions, f)
		}
	}
}

func TestTooSmallMessageLimitIsAFault(t *testing.T) {
	t.Parallel()
	p := onReal(t)
	p.create(t, 1, map[string]string{"cleanup.policy": "compact", "max.message.bytes": "100"})
	expectFault(t, p.open(t, name).Save(testContext(t), at("1")), fault.CodeServerSetting, fault.ExitConfig, "--add-config max.message.bytes=1048576")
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
