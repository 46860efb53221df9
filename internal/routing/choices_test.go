package routing

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

const createsTopics = "OUTBOXD_KAFKA_CREATE_TOPICS=true"

func noPoller(*source.Table) (string, bool) { return "", false }

// openChoices returns the choices of the tables, of which the first running ones have started before.
func openChoices(t *testing.T, env string, running int, definitions ...string) []Choice {
	t.Helper()
	var tables []*source.Table
	for _, definition := range definitions {
		tables = append(tables, textTable(definition))
	}
	return OpenChoices(configtest.Load(t, strings.Fields(env)...), tables, tables[running:], noPoller)
}

func TestOnlyAProbablyWrongDefaultNeedsAChoice(t *testing.T) {
	t.Parallel()
	const key, topic = "OUTBOXD_COLUMN_AGGREGATE_ID", "OUTBOXD_TOPIC"
	const routed = "outbox id aggregate_id TopicName payload"
	for _, c := range []struct{ table, env, want string }{
		{"outbox id order_id payload", "", key},
		{"outbox id payload", "OUTBOXD_PRESET=none", key},
		{"outbox id payload", key + "=none", ""},
		{"outbox id payload", key + "=$.order_id", ""},
		{"outbox id aggregatetype aggregateid type payload", createsTopics, ""},
		{"outbox id content topic", createsTopics + " OUTBOXD_PRESET=efcore", ""},
		{routed, createsTopics, topic},
		{routed, createsTopics + " OUTBOXD_PRESET=none", topic},
		{routed, createsTopics + " OUTBOXD_TABLES=a=outbox OUTBOXD_PRESET=laravel OUTBOXD_TABLE_A_PRESET=none", topic},
		{routed, "", ""},
		{routed, createsTopics + " OUTBOXD_SINK=stdout", ""},
		{routed, createsTopics + " OUTBOXD_TOPIC_ROUTE_BY=TopicName", ""},
		{routed, createsTopics + " OUTBOXD_COLUMN_AGGREGATE_TYPE=TopicName", ""},
		{routed, createsTopics + " OUTBOXD_TABLES=a=outbox OUTBOXD_TOPIC=outbox.event.{aggregate_type}", ""},
		{routed, createsTopics + " OUTBOXD_TABLES=a=outbox OUTBOXD_TABLE_A_TOPIC=outbox.event.{aggregate_type}", ""},
		{"outbox id topic_id payload", createsTopics + " " + key + "=topic_id", ""},
	} {
		var got []string
		for _, choice := range openChoices(t, c.env, 0, c.table) {
			got = append(got, choice.Variable)
			chosen := c.env + " " + choice.Variable + "=" + choice.Default
			expect.Equal(t, c.table+" with "+chosen+": choices", len(openChoices(t, chosen, 0, c.table)), 0)
			expect.Equal(t, c.table+" with "+chosen+": warning", mappingWarning(t, c.table, chosen), "")
		}
		expect.Equal(t, c.table+" with "+c.env, strings.Join(got, " "), c.want)
	}
}

func TestLogicalMessagesNeedNoKey(t *testing.T) {
	t.Parallel()
	messages := []*source.Table{{Name: "outbox", Columns: textTable("outbox id payload").Columns}}
	expect.Equal(t, "choices", len(OpenChoices(configtest.Load(t), messages, messages, noPoller)), 0)
}

func TestMissingKeyIsAWarningUnlessItIsChosen(t *testing.T) {
	t.Parallel()
	expect.Contains(t, "warning", mappingWarning(t, "outbox id order_ref payload", ""), "public.outbox", "id, order_ref, payload", "OUTBOXD_COLUMN_AGGREGATE_ID")
	expect.Equal(t, "warning under a preset", mappingWarning(t, "outbox id content", "OUTBOXD_PRESET=efcore"), "")
}

func TestChoiceChangesNoOtherTable(t *testing.T) {
	t.Parallel()
	const keyed, keyless = " id aggregate_id payload", " id payload"
	for name, c := range map[string]struct {
		entries string
		running int
		tables  []string
		want    []string
	}{
		"all alike":       {"a,b", 0, []string{"a" + keyless, "b" + keyless}, []string{"set OUTBOXD_COLUMN_AGGREGATE_ID=none"}},
		"one differs":     {"a,b", 0, []string{"a" + keyed, "b" + keyless}, []string{"write public_b=b ", "OUTBOXD_TABLE_PUBLIC_B_COLUMN_AGGREGATE_ID=none"}},
		"one is running":  {"a,b", 1, []string{"a" + keyless, "b" + keyless}, []string{"write public_b=b "}},
		"has an alias":    {"a,x=b", 0, []string{"a" + keyed, "b" + keyless}, []string{"set OUTBOXD_TABLE_X_COLUMN_AGGREGATE_ID=none"}},
		"a whole pattern": {"a,t*", 1, []string{"a" + keyed, "t1" + keyless, "t2" + keyless}, []string{"write public_t1=t* "}},
		"one tenant":      {"t*", 0, []string{"t1" + keyed, "t2" + keyless}, []string{"put public_t2=public.t2 first", "OUTBOXD_TABLE_PUBLIC_T2_COLUMN_AGGREGATE_ID=none"}},
	} {
		choices := openChoices(t, "OUTBOXD_NAME=shop OUTBOXD_TABLES="+c.entries, c.running, c.tables...)
		if len(choices) != 1 {
			t.Errorf("%s: choices = %+v, want one", name, choices)
			continue
		}
		expect.Contains(t, name, choices[0].Fix.String(), c.want...)
	}
}

func TestPollersKeyReplacesAGuess(t *testing.T) {
	t.Parallel()
	tables := []*source.Table{textTable("outbox id partition_key order_id payload")}
	for key, want := range map[string]string{"order_id": "OUTBOXD_COLUMN_AGGREGATE_ID=order_id", "none": "OUTBOXD_COLUMN_AGGREGATE_ID=none", "": ""} {
		fix := OpenChoices(configtest.Load(t), tables, tables, func(*source.Table) (string, bool) { return key, true })[0].Fix
		expect.Equal(t, "settings", strings.Join(fix.Commands(), " "), want)
		expect.Lacks(t, "fix", fix.String(), "=partition_key")
	}
}

func TestUnsentDefaultColumnNeedsAChoice(t *testing.T) {
	t.Parallel()
	const keyed = "outbox id aggregate_id payload"
	for _, c := range []struct{ table, unsent, env, want string }{
		{keyed, "aggregate_type", "", "OUTBOXD_COLUMN_AGGREGATE_TYPE=none"},
		{keyed, "type", "", "OUTBOXD_COLUMN_EVENT_TYPE=none"},
		{keyed, "type", "OUTBOXD_TABLES=a=outbox OUTBOXD_TABLE_A_TOPIC=orders", "OUTBOXD_TABLE_A_COLUMN_EVENT_TYPE=none"},
		{"outbox id payload", "aggregateId", "", "OUTBOXD_COLUMN_AGGREGATE_ID=none"},
		{keyed, "event_id", "", "OUTBOXD_COLUMN_ID=id"},
		{keyed, "search_vector", "", ""},
		{keyed, "event_id", "OUTBOXD_COLUMN_ID=id", ""},
		{keyed, "aggregate_type", "OUTBOXD_TOPIC=orders OUTBOXD_HEADERS=id", ""},
	} {
		what := c.table + " without " + c.unsent + " under " + c.env
		table := textTable(c.table)
		table.Unsent = []source.UnsentColumn{{Name: c.unsent, Type: "text", Reason: "generated"}}
		choicesUnder := func(env string) []Choice {
			tables := []*source.Table{table}
			return OpenChoices(configtest.Load(t, strings.Fields(env)...), tables, tables, noPoller)
		}
		expect.Equal(t, what+": choices after the fix", len(choicesUnder(c.env+" "+c.want)), 0)
		if c.want == "" {
			continue
		}
		choices := choicesUnder(c.env)
		require.Equal(t, what+": choices", len(choices), 1)
		expect.Contains(t, what, choices[0].Found, c.unsent, "generated")
		expect.Contains(t, what+": fix", choices[0].Fix.String(), c.want)
	}
}
