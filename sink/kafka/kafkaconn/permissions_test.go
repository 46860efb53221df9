package kafkaconn

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/IBM/sarama"
)

func allowing(operations string) Permissions {
	p := Permissions{Reported: true}
	for operation := range strings.FieldsSeq(operations) {
		p.allowed |= 1 << operationBits[operation]
	}
	return p
}

func TestShortfallOfAPrefix(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name         string
		prefix, a, b string // what is allowed on all topics with the prefix, and on the two that exist
		want         string
	}{
		{"granted by prefix", "Read Write", "Read Write", "Read Write", "none"},
		{"granted by name", "", "Read Write", "Read Write", "none"},
		{"another application's topic", "", "Read Write", "Describe", "none"},
		{"nothing granted", "", "", "", "[Read] [events.*] uncertain"},
		{"only Write by prefix", "Write", "Write", "Write", "[Read] [events.*] certain"},
		{"Write by prefix and Read by name", "Write", "Read Write", "Read Write", "[Read] [events.*] uncertain"},
		{"only Write by name", "", "Write", "Write", "[Read] [events.a events.b] certain"},
		{"Read on one of two", "", "Read Write", "Write", "[Read] [events.b] uncertain"},
	} {
		permissions := map[string]Permissions{ProbeName("events.*"): allowing(c.prefix), "events.a": allowing(c.a), "events.b": allowing(c.b)}
		got := "none"
		if s := shortfall("Read", "events.*", []string{"events.a", "events.b"}, permissions); s != nil {
			got = fmt.Sprint(s.Operations, s.Names, map[bool]string{true: " certain", false: " uncertain"}[s.Certain])
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// Some implementations of Kafka's protocol do not fill in the authorized operations.
func TestUnreportedPermissionsDenyNothing(t *testing.T) {
	t.Parallel()
	for _, field := range []int32{0, math.MinInt32} {
		p := permissionsOf(&sarama.TopicMetadata{Err: sarama.ErrUnknownTopicOrPartition, TopicAuthorizedOperations: field}, 8)
		if missing := p.Missing("Read Write"); len(missing) > 0 {
			t.Errorf("with %d, %v count as denied", field, missing)
		}
	}
}

func TestEventHubsNeedsNoOwnerToPublish(t *testing.T) {
	t.Parallel()
	c := clusterAt("shop.servicebus.windows.net", SASL{Mechanism: OAuthBearer})
	if got := c.Grant("Write DescribeConfigs", Topic, "orders"); !strings.HasSuffix(got, "Data Sender") {
		t.Error(got)
	}
}
