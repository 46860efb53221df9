package components

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/transform"
)

func TestSuggestsSettingsForUnusedColumns(t *testing.T) {
	t.Parallel()
	suggested := regexp.MustCompile(`to use it [^;]*set ([^;]+)`)
	for _, c := range []struct{ table, env, want string }{
		{"outbox id topic payload", "", "OUTBOXD_TOPIC='{column:topic}'"},
		{"outbox id event_name payload", "", "OUTBOXD_COLUMN_EVENT_TYPE=event_name"},
		{"outbox id destination_topic headers payload", "", "OUTBOXD_TOPIC='{column:destination_topic}' OUTBOXD_COLUMN_HEADERS=headers"},
		{"outbox id PartitionKey payload", "", "OUTBOXD_COLUMN_AGGREGATE_ID=PartitionKey"},
		{"outbox id topic payload", "OUTBOXD_TABLES=a=outbox", "OUTBOXD_TABLE_A_TOPIC='{column:topic}'"},
		{"outbox id topic payload", "OUTBOXD_TOPIC=orders", ""},
		{"outbox id topic payload", "OUTBOXD_PRESET=none", ""},
		{"outbox id topic payload", "OUTBOXD_COLUMN_PLACEMENT=topic:header", ""},
		{"outbox id event_name payload", "OUTBOXD_COLUMN_EVENT_TYPE=none", ""},
		{"outbox id aggregate_id key event_type event_name payload created_at", "", ""},
	} {
		var got []string
		validate, err := TableValidator(configtest.Load(t, strings.Fields(c.env)...), func(m transform.Mapping) {
			for _, match := range suggested.FindAllStringSubmatch(m.Warning, -1) {
				got = append(got, match[1])
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := validate(textTable(c.table)); err != nil {
			t.Fatal(err)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s with %q: %q, want %q", c.table, c.env, got, c.want)
		}
	}
}
