package source

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"
)

func number(n int64) []byte { return strconv.AppendInt(nil, n, 10) }

func TestIDSetAgreesWithMap(t *testing.T) {
	t.Parallel()
	var ids [][]byte
	for n := range int64(40) {
		ids = append(ids, number(n-20), number(math.MaxInt64-n), number(math.MinInt64+n), fmt.Appendf(nil, "e%d", n))
	}
	ids = append(ids, []byte("007"), []byte("+7"), []byte("-0"), []byte("18446744073709551615"), []byte{0xff, 0}, nil)
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var halves [2]IDSet
		var whole, decoded IDSet
		want := map[string]bool{}
		for range random.IntN(400) {
			id := ids[random.IntN(len(ids))]
			want[string(id)] = true
			whole.Add(id)
			halves[random.IntN(2)].Add(id)
		}
		text, _ := whole.MarshalText()
		if err := decoded.UnmarshalText(text); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for name, s := range map[string]IDSet{"added": whole, "decoded": decoded, "united": halves[0].union(&halves[1])} {
			for _, id := range ids {
				if s.Contains(id) != want[string(id)] {
					t.Fatalf("seed %d, %s: Contains(%q) is %t", seed, name, id, !want[string(id)])
				}
			}
			if again, _ := s.MarshalText(); s.Len() != int64(len(want)) || string(again) != string(text) {
				t.Fatalf("seed %d, %s: %d ids encoded as %s; want %d as %s", seed, name, s.Len(), again, len(want), text)
			}
		}
	}
}

func TestBinaryIDEqualsItsText(t *testing.T) {
	t.Parallel()
	var s IDSet
	s.Add([]byte("0xff00"))
	if !s.Contains([]byte{0xff, 0}) || s.Contains([]byte{0xff, 1}) {
		t.Error("the hexadecimal form does not identify the binary id")
	}
}

func TestMalformedIDSetIsRejected(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"empty": "", "not base64": "!", "negative count": "AQ", "missing range": "Ag", "reversed range": "AgIB",
		"overlapping ranges": "BAICAAI", "truncated hash": "AAEC",
	} {
		if err := new(IDSet).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestRowSetBeyondItsLimit(t *testing.T) {
	t.Parallel()
	created := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	const last = 2*MaxRowSetSize + 10
	var s RowSet
	for n := int64(0); n <= last; n += 2 {
		if s.Partial != (n > 2*MaxRowSetSize) {
			t.Fatalf("before id %d, Partial is %t", n, s.Partial)
		}
		s.Add(number(n), created)
	}
	s.Except.Add(number(3))
	for _, c := range []struct {
		id      string
		created time.Time
		want    Membership
	}{
		{"2", created.Add(time.Hour), Member},
		{"1", created, MaybeMember},
		{"1", time.Time{}, MaybeMember},
		{"text", created, MaybeMember},
		{fmt.Sprint(last), created, MaybeMember},
		{"1", created.Add(time.Microsecond), NotMember},
		{"3", created, NotMember},
		{fmt.Sprint(last + 1), created, NotMember},
	} {
		if got := s.Contains([]byte(c.id), c.created); got != c.want {
			t.Errorf("id %s created %v: got %d, want %d", c.id, c.created, got, c.want)
		}
	}
	if s.Add(number(3), created); s.Contains(number(3), created) == NotMember {
		t.Error("a row that was added is still an exception")
	}
	if s.Add([]byte("text"), created); s.MaxID != nil || s.Unbounded() {
		t.Errorf("after an id that is no integer: MaxID %v, unbounded %t", s.MaxID, s.Unbounded())
	}
	if s.Add(number(1), time.Time{}); !s.Unbounded() {
		t.Error("a member without a creation time left the bound in place")
	}
}

func TestUnionKeepsOnlySharedBounds(t *testing.T) {
	t.Parallel()
	early, late := time.Unix(1000, 0), time.Unix(2000, 0)
	both := RowSet{Partial: true, MaxID: new(int64(9)), MaxCreated: early}
	for _, c := range []struct{ other, want RowSet }{
		{RowSet{}, both},
		{RowSet{Partial: true, MaxID: new(int64(3)), MaxCreated: late}, RowSet{Partial: true, MaxID: new(int64(9)), MaxCreated: late}},
		{RowSet{Partial: true, MaxID: new(int64(12))}, RowSet{Partial: true, MaxID: new(int64(12))}},
		{RowSet{Partial: true}, RowSet{Partial: true}},
	} {
		if a, b := both.Union(c.other), c.other.Union(both); !reflect.DeepEqual(a, c.want) || !reflect.DeepEqual(b, c.want) {
			t.Errorf("with %+v: got %+v and %+v, want %+v", c.other, a, b, c.want)
		}
	}
}

func TestRowSetFormatIsStable(t *testing.T) {
	t.Parallel()
	// 2 ranges (5..7, 100), and the first 8 bytes of the SHA-256 of "abc".
	const stored = `{"ids":"BAoEugEAungWv48Bz+o","partial":true,"max_id":200,"max_created":"2026-11-30T12:00:00Z","except":"AgEA"}`
	want := RowSet{Partial: true, MaxID: new(int64(200)), MaxCreated: time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)}
	for _, id := range []string{"5", "6", "7", "100", "abc"} {
		want.IDs.Add([]byte(id))
	}
	want.Except.Add([]byte("-1"))
	var got RowSet
	if err := json.Unmarshal([]byte(stored), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v; want %+v", got, err, want)
	}
	if text, _ := json.Marshal(want); string(text) != stored {
		t.Errorf("encoded as %s", text)
	}
}

func TestIDSetRanges(t *testing.T) {
	t.Parallel()
	var s IDSet
	for _, id := range []string{"7", "1", "a", "3", "-4", "2", "007"} {
		s.Add([]byte(id))
	}
	var got [][2]int64
	for first, last := range s.Ranges() {
		got = append(got, [2]int64{first, last})
	}
	if want := [][2]int64{{-4, -4}, {1, 3}, {7, 7}}; !slices.Equal(got, want) {
		t.Errorf("the ranges are %v, want %v", got, want)
	}
}
