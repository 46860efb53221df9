package topic

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

// Reading forwards must find what Load finds by reading backwards, whatever the mix of transactions and tombstones.
func TestTableAgreesWithScan(t *testing.T) {
	keys := []string{"a/place", "b/place"}
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := &fakeLog{segment: small}
		for i := range 40 {
			k, value := keys[r.IntN(2)], strconv.Itoa(i)
			if r.IntN(5) == 0 {
				value = ""
			}
			switch producer := r.Int64N(2); r.IntN(6) {
			case 0:
				l.put(k, value)
			case 1, 2:
				l.transactional(producer, rec(k, value))
			case 3, 4:
				l.marker(producer, byte(r.IntN(2)))
			default:
				l.empty(3)
			}
		}
		l.marker(0, 1)
		l.marker(1, 0)
		all := newTable()
		if _, err := all.read(l.fetch, 0, l.end); err != nil {
			t.Fatal(err)
		}
		for _, k := range keys {
			s := newScan(l.fetch, k)
			if err := s.backwards(l.end, k); err != nil {
				t.Fatal(err)
			}
			if got, want := all.committed[k].value, s.value(k); string(got) != string(want) || (got == nil) != (want == nil) {
				t.Fatalf("seed %d: %s is %q, want %q", seed, k, got, want)
			}
		}
	}
}

func TestTableIgnoresAnOpenTransaction(t *testing.T) {
	l := &fakeLog{segment: small}
	l.put("a/place", "saved")
	l.transactional(1, rec("a/place", "open"))
	l.put("b/place", "after it")
	all := newTable()
	from, err := all.read(l.fetch, 0, l.end)
	if a, b := all.committed["a/place"].value, all.committed["b/place"].value; err != nil || string(a) != "saved" || string(b) != "after it" {
		t.Fatalf("got %q, %q, %v", a, b, err)
	}
	l.marker(1, 1)
	if _, err := all.read(l.fetch, from, l.end); err != nil || string(all.committed["a/place"].value) != "open" {
		t.Fatalf("after the commit: got %q, %v", all.committed["a/place"].value, err)
	}
}
