package recovery

import (
	"math"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// The hashes of crc32 use all 32 bits.
func TestTailIsReadInThePartitionOfALargeHash(t *testing.T) {
	t.Parallel()
	s := shortcut{tails: map[string]*tail{}, margin: tailMargin}
	s.noteCompared(&compare.Event{Topic: "t", PartitionHash: math.MaxUint32})
	extents := []kafkaconn.Extent{{Topic: "t", Stable: 5000}, {Topic: "t", Partition: 1, Stable: 5000}}
	s.trim(extents)
	expect.Equal(t, "records read from partition 0", extents[0].Records(), tailMargin)
	expect.Equal(t, "records read from partition 1", extents[1].Records(), tailMargin+tailFactor)
}

func TestSecondListingSkipsOnlySummarizedIDs(t *testing.T) {
	t.Parallel()
	var ids source.IDBitmap
	expect.Equal(t, "without ids", notAmong("id", &ids), "")
	ids.AddRange(5, 9)
	expect.Equal(t, "without holes", notAmong("id", &ids), "id < 5 OR id > 9")
	ids.AddRange(12, 20)
	ids.AddRange(100, 100)
	expect.Equal(t, "with holes", notAmong("id", &ids), "id < 5 OR id BETWEEN 21 AND 99 OR id = ANY ('{10,11}') OR id > 100")
	for i := range int64(maxHoleRanges) {
		ids.AddRange(200+100*i, 200+100*i)
	}
	expect.Equal(t, "with too many holes", notAmong("id", &ids), "")
}
