package evidence

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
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

// For a domain over jsonb, release 0.6.0 has recorded the type json from each start until the next row.
func TestOnlyARealConversionExcusesAnotherPayload(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		periods []Settings // each has row 5
		current Settings
		excused bool
	}{
		"a start without a row":    {periods: []Settings{withJSONB}, current: topicA},
		"a start, and a later row": {periods: []Settings{withJSONB, topicA}, current: withJSONB},
		"it was published as json": {periods: []Settings{topicA}, current: withJSONB, excused: true},
	} {
		p := proofUnder(t, withJSONB, func(record *ledger.Table) {
			record.Settings = c.current
			for _, settings := range c.periods {
				record.EndPeriod(ledger.Period{Settings: settings, Rows: boundedBy(9)})
			}
		})
		expect.Equal(t, name, p.provenanceOf(publishedTable, []byte("5"), time.Time{}, time.Time{}).otherValue, c.excused)
	}
}
