package lookup

import (
	"context"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// schemaPrefix begins a value that names schema 1.
const schemaPrefix = "\x00\x00\x00\x00\x01"

// meteredKafka encodes a payload as its length, and measures the heap while rows are joined with their records.
type meteredKafka struct {
	fakeKafka
	encoded, registries int
	peakHeap            int
}

func (k *meteredKafka) EncodeFunc(context.Context) compare.EncodeFunc {
	k.registries++
	return func(_ string, _ int, payload []byte) ([]byte, string, error) {
		if k.encoded += len(payload); k.encoded > 4<<20 {
			k.encoded, k.peakHeap = 0, max(k.peakHeap, liveHeap())
		}
		return []byte(schemaPrefix + strconv.Itoa(len(payload))), "", nil
	}
}

func liveHeap() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// countedReads counts the rows that are read from an outbox.
type countedReads struct {
	*outbox
	rows int
}

func (c *countedReads) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(int, *source.Row) error) error {
	c.rows += len(rows)
	return c.outbox.ReadRows(ctx, rows, columns, visit)
}

// A payload that needs a schema is held until its record has been read. All rows belong to one aggregate.
func TestComparesInBoundedMemoryWithoutADirectory(t *testing.T) {
	for name, c := range map[string]struct{ rows, payloadBytes int }{
		"many rows":      {60_000, 2000},
		"small payloads": {60_000, 100},
		"large payloads": {300, 500_000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
			o := newOutbox(t, "OUTBOXD_PAYLOAD_FORMAT=avro", "OUTBOXD_SCHEMA_REGISTRY_URL=http://127.0.0.1:1")
			kafka := &meteredKafka{fakeKafka: fakeKafka{o}}
			o.comparer.topics = kafka

			payload := `"` + strings.Repeat("x", c.payloadBytes-2) + `"`
			lost, updated := 7*(c.rows/2), 7*(c.rows-1)
			var rows []database.Candidate
			for row := 0; len(rows) < c.rows; row += 7 { // every seventh row has the same key
				rows = append(rows, database.Candidate{ID: []byte(strconv.Itoa(row)), Created: createdAt(row), Fingerprint: uint64(row)})
				o.payloads[row] = payload
				if row != lost {
					o.produce(row, createdAt(row), schemaPrefix+strconv.Itoa(len(payload)))
				}
			}
			o.payloads[updated] = `"second"`
			slices.Reverse(rows) // as a random key lists them in no order of age

			table, before := &countedReads{outbox: o}, liveHeap()
			seen, err := o.comparer.Compare(t.Context(), table, rows, nil)
			expect.NoError(t, "compare", err)
			counts := map[evidence.Record]int{}
			for i, s := range seen {
				counts[s.Record]++
				if s.Record == absent {
					expect.Equal(t, "the absent row", int(rows[i].Fingerprint), lost)
				}
			}
			expect.Equal(t, "present rows", counts[present], c.rows-2)
			expect.Equal(t, "absent rows", counts[absent], 1)
			expect.Equal(t, "differing rows", counts[differs], 1)

			t.Logf("%d MiB of heap, %d rows read", (kafka.peakHeap-before)>>20, table.rows)
			expect.AtLeast(t, "the measured heap", kafka.peakHeap, before)
			expect.AtMost(t, "MiB of heap", (kafka.peakHeap-before)>>20, 48)
			expect.AtMost(t, "rows read", table.rows, 2*c.rows+c.rows/10)
			expect.Equal(t, "caches of schemas", kafka.registries, 1)
		})
	}
}
