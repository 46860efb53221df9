package evidence

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestContentDiffersIfAPublishedValueDoes(t *testing.T) {
	t.Parallel()
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "key"}, {Name: "payload"}, {Name: "sent"}}}
	text := func(s string) source.Value { return source.Value{Data: []byte(s), State: source.Present} }
	a, b, empty := text("a"), text("b"), text("")
	null, absent := source.Value{State: source.Null}, source.Value{State: source.Absent}
	hasher := NewHasher(func(*source.Table) ([]string, error) { return []string{"key", "payload"}, nil })
	for name, c := range map[string]struct {
		before, after []source.Value
		differs       bool
	}{
		"another payload":           {[]source.Value{a, a, null}, []source.Value{a, b, null}, true},
		"NULL becomes empty":        {[]source.Value{a, null, null}, []source.Value{a, empty, null}, true},
		"two values are swapped":    {[]source.Value{a, b, null}, []source.Value{b, a, null}, true},
		"the row is marked":         {[]source.Value{a, a, null}, []source.Value{a, a, b}, false},
		"the log lacks the payload": {[]source.Value{a, absent, null}, []source.Value{a, b, null}, false},
	} {
		before := hasher.Content(&source.Row{Table: table, Values: c.before})
		after := hasher.Content(&source.Row{Table: table, Values: c.after})
		expect.Equal(t, name+": the contents differ", before.Differs(after), c.differs)
	}
}
