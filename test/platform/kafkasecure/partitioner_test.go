package kafkasecure

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestSamplingIsSkippedWithoutTheReadACL(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, false)
	topic := harness.Unique("polled-")
	o.Env["OUTBOXD_TOPIC"] = topic
	harness.CreateTopics(t, 3, topic)
	harness.ProduceWithSarama(t, topic, harness.NumberedKeys(59), nil, nil)
	allow(t, name, "Write topic "+topic, "Read Write Create topic "+checkpoints)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	p.WaitLog(t, "not compared with existing records", 0)
	o.Commit(t, 1)
	harness.NewTail(t, topic).WaitEvents(t, 1)
	p.Stop(t)
	if out := command(t, o, 0, "check", "--json"); !strings.Contains(out, "needs the Read ACL") {
		t.Errorf("check prints\n%s", out)
	}
	allow(t, name, "Read topic "+topic)
	harness.Eventually(t, "check names the partitioner", func() bool {
		return strings.Contains(command(t, o, 0, "check"), "OUTBOXD_KAFKA_PARTITIONER=fnv1a")
	})
}
