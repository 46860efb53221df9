package topic

import (
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"
)

// A skipped extent may hold the marker that commits or aborts a wanted record.
func TestIndexDoesNotChangeWhatAScanFinds(t *testing.T) {
	t.Parallel()
	keys := []string{"a/ledger", "a/purged", "a/parked/1", "a/parked/2", "b/ledger"}
	save := []byte(strings.Repeat("v", minIndexedBytes))
	spared := 0
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := &fakeLog{segment: small}
		index := newLogIndex("a")
		for range 6 {
			for range 60 {
				k := keys[r.IntN(len(keys))]
				switch producer := r.Int64N(3); r.IntN(16) {
				case 0:
					l.put(k, "")
				case 1, 2:
					l.transactional(producer, rec(k, strconv.FormatInt(l.end, 10)))
				case 3, 4, 5, 6, 7:
					l.marker(producer, byte(r.IntN(2)))
				default:
					l.batch(rec("a/place", "")).Records[0].Value = save
				}
			}
			for _, prefix := range []string{"a/ledger", "a/parked/", "a/purged", "a/attached"} {
				scanWith := func(index *logIndex) (*scan, error) {
					s := newScan(l.fetch)
					s.prefix = prefix
					s.index = index
					return s, s.backwards(l.end, prefix)
				}
				want, wantErr := scanWith(nil)
				got, err := scanWith(index)
				if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got.values(), want.values()) {
					t.Fatalf("seed %d, %s: got %s, %v; want %s, %v", seed, prefix, got.values(), err, want.values(), wantErr)
				}
				spared += want.cost.fetches - got.cost.fetches
			}
		}
	}
	if spared <= 0 {
		t.Error("the index spared no fetch")
	}
}
