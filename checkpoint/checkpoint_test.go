package checkpoint

import (
	"reflect"
	"testing"
	"time"
)

func TestParkedID(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, c := range []struct {
		topic string
		key   []byte
		whole bool
		event string
		want  string
	}{
		{"orders", []byte("42"), false, "7", "orders/42"},
		{"orders", []byte("b/c d"), false, "7", "orders/b/c d"},
		{"orders", []byte{}, false, "7", "orders/"},
		{"orders", []byte("0x42"), false, "7", "orders/0x30783432"},
		{"orders", []byte{0x42, 0xff}, false, "7", "orders/0x42ff"},
		{"orders", []byte("a\nb"), false, "7", "orders/0x610a62"},
		{"orders", nil, true, "7", "orders"},
		{"orders", nil, false, "7", "orders#7"},
		{"", nil, false, "7", "#7"},
		// An invalid topic name must not collide with another topic's key.
		{"orders/b", []byte("c d"), false, "7", "orders%2Fb/c d"},
		{"orders#7", nil, true, "7", "orders%237"},
		{"or ders", nil, true, "7", "or%20ders"},
	} {
		got := ParkedID(c.topic, c.key, c.whole, c.event)
		if got != c.want || seen[got] {
			t.Errorf("ParkedID(%q, %q, %t, %q) = %q, want %q, seen before: %t", c.topic, c.key, c.whole, c.event, got, c.want, seen[got])
		}
		seen[got] = true
	}
}

// A store does not write an entry that is Equal to the stored one.
func TestParkedEqualComparesEveryField(t *testing.T) {
	t.Parallel()
	values := []any{"x", true, 1, int64(1), []byte{}, time.Unix(1, 0)}
	for field := range reflect.TypeFor[Parked]().Fields() {
		var changed Parked
		for _, value := range values {
			if v := reflect.ValueOf(value); v.Type() == field.Type {
				reflect.ValueOf(&changed).Elem().FieldByIndex(field.Index).Set(v)
			}
		}
		if changed.Equal(Parked{}) {
			t.Errorf("Equal ignores %s", field.Name)
		}
	}
	if (Parked{Key: []byte("a")}).Equal(Parked{Key: []byte("b")}) {
		t.Error("Equal ignores the bytes of Key")
	}
}
