package topic

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
)

const name = "orders"

func at(position source.Position) checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Name: name, Position: position, SavedAt: time.Unix(1, 5)}
}

func TestEncodeRoundTrips(t *testing.T) {
	t.Parallel()
	for _, position := range []source.Position{"", "0/10", `tab	and ü"; <>&`, source.Position(make([]byte, 9))} {
		key, value := Encode(at(position))
		if string(key) != "orders/place" {
			t.Fatalf("key %q", key)
		}
		if got, _, err := decoded(value); err != nil || !got.Equal(at(position)) {
			t.Fatalf("%q decoded as %+v, %v", position, got, err)
		}
	}
}

func TestDamagedRecordIsRejected(t *testing.T) {
	t.Parallel()
	_, good := Encode(at("0/10"))
	_, marker := encode(kindMarker, at(""))
	swap := func(from, to string) []byte { return []byte(strings.Replace(string(good), from, to, 1)) }
	for _, c := range []struct {
		name    string
		data    []byte
		wantErr string
	}{
		{"empty", []byte{}, "not a complete JSON object"},
		{"half", good[:len(good)/2], "not a complete JSON object"},
		{"two objects", append(append([]byte(nil), good...), good...), "not a complete JSON object"},
		{"another object", []byte(`{}`), "its version is 0"},
		{"a later version", swap(`"version":1`, `"version":2`), "its version is 2"},
		{"a changed position", swap("0/10", "0/11"), "its checksum does not fit"},
		{"a changed name", swap("orders", "orderz"), "its checksum does not fit"},
		{"a changed time", swap("1970", "1971"), "its checksum does not fit"},
		{"a changed kind", swap(`"place"`, `"birth"`), "its checksum does not fit"},
		{"a member of a later version", swap(`"checksum":"sha256:`, `"mood":"good","checksum":"sha256:0`), `a later version saved it, or it was altered: json: unknown field "mood"`},
		{"another kind", marker, "it is a birth record"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if _, _, err := decoded(c.data); err == nil || !strings.Contains(err.Error(), c.wantErr) {
				t.Fatalf("got %v, want an error containing %q", err, c.wantErr)
			}
		})
	}
}

func TestEveryFlippedBitIsDetected(t *testing.T) {
	t.Parallel()
	want := at("0/10")
	_, good := Encode(want)
	for i := range good {
		for bit := range 8 {
			bad := append([]byte(nil), good...)
			bad[i] ^= 1 << bit
			if c, _, err := decoded(bad); err == nil && !c.Equal(want) {
				t.Fatalf("byte %d bit %d: %q decoded as %+v", i, bit, bad, c)
			}
		}
	}
}

// decoded parses a checkpoint record.
func decoded(value []byte) (c checkpoint.Checkpoint, entries int, err error) {
	v, err := decode(kindCheckpoint, value)
	if err == nil {
		c, err = v.checkpoint()
	}
	if err != nil {
		return c, 0, err
	}
	return c, v.Entries, nil
}
