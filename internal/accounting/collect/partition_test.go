package collect

import (
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/sink"
)

// verify and recover explain an absent event by the retention and the open transactions of its partition.
func TestEventsAreExpectedWhereThePartitionerPutsThem(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]int64{"murmur2": 1<<31 - 790332482, "crc32": 0x9ef61f95, "fnv1a": 1<<32 - 0xbf9cf968} {
		v, err := New(configtest.Load(t, "OUTBOXD_KAFKA_PARTITIONER="+name), nil, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := v.partitionHash(&sink.Message{Key: []byte("foobar")}); got != want {
			t.Errorf("%s: hash %d, want %d", name, got, want)
		}
	}
}
