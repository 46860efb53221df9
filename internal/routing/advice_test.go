package routing

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// textTable returns a table from its name followed by those of its columns.
func textTable(definition string) *source.Table {
	names := strings.Fields(definition)
	t := &source.Table{Schema: "public", Name: names[0]}
	for _, name := range names[1:] {
		t.Columns = append(t.Columns, source.Column{Name: name, Type: "text"})
	}
	return t
}

const (
	capTable       = "published Id Version Name Content Retries Added ExpiresAt StatusName"
	eventuateTable = "message id destination headers payload published message_partition creation_time"
	forwarderTable = "watermill_forwarder_topic offset uuid created_at payload metadata"
	transitTable   = "OutboxMessage MessageType MessageId Body SequenceNumber CorrelationId ConversationId InitiatorId"
	modulithTable  = "EVENT_PUBLICATION ID LISTENER_ID EVENT_TYPE SERIALIZED_EVENT PUBLICATION_DATE COMPLETION_DATE"
	watermillTable = "watermill_orders offset uuid created_at payload metadata"
)

func TestSuggestsPresetThatFits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ table, env, want string }{
		{capTable, "", "OUTBOXD_PRESET=cap"},
		{capTable, "OUTBOXD_PRESET=django", "OUTBOXD_PRESET=cap"},
		{capTable, "OUTBOXD_TABLES=a=published", "OUTBOXD_TABLE_A_PRESET=cap"},
		{capTable, "OUTBOXD_TABLES=published,outbox", "give it an alias"},
		{modulithTable, "", "OUTBOXD_PRESET=modulith"},
		{watermillTable, "", "OUTBOXD_PRESET=watermill, or watermill-forwarder for"},
		{forwarderTable, "", "OUTBOXD_PRESET=watermill-forwarder"},
		{"messenger_messages id body headers queue_name created_at", "", "OUTBOXD_PRESET=symfony"},
		{"published id version destination body added status headers", "", "OUTBOXD_PRESET=django"},
		{"outbox_message sequence_number message_id message_type body outbox_id", "", "OUTBOXD_PRESET=masstransit"},
		{"OutboxMessages Id Type Content OccurredOnUtc", "", "OUTBOXD_PRESET=efcore"},
		{"outboxes id identifier event payload aggregate aggregate_identifier", "", "OUTBOXD_PRESET=active-outbox"},
		{eventuateTable, "", "OUTBOXD_PRESET=eventuate; to keep the current records, set OUTBOXD_PRESET=none"},
		{eventuateTable, "OUTBOXD_PRESET=none", ""},
		{eventuateTable, "OUTBOXD_COLUMN_HEADERS=headers", ""},
		{eventuateTable, "OUTBOXD_PRESET=eventuate", ""},
		{watermillTable, "OUTBOXD_PRESET=watermill-forwarder OUTBOXD_COLUMN_AGGREGATE_ID=typo", ""},
		{"outbox id aggregate_id type content payload", "", ""},
		{"outbox id data", "", ""},
	} {
		var advice string
		validate, err := TableValidator(configtest.Load(t, strings.Fields(c.env)...), func(m transform.Mapping) { advice = m.Warning })
		if err != nil {
			t.Fatal(err)
		}
		if f := fault.As(validate(textTable(c.table))); f != nil {
			advice = f.Fix.String()
		}
		if !strings.Contains(advice, c.want) {
			t.Errorf("%s with %q: advice %q lacks %q", c.table, c.env, advice, c.want)
		}
		if c.want == "" && strings.Contains(advice, "PRESET") {
			t.Errorf("%s with %q: advice %q suggests a preset, want none", c.table, c.env, advice)
		}
	}
}

// The ordinary row of each framework is in test/e2e.
func TestPresetsHandleUnusualRows(t *testing.T) {
	t.Parallel()
	const null = "\x00"
	transit := func(types string) []string { return []string{types, "m", `{"message":{}}`, "1"} }
	for _, c := range []struct {
		name, preset, table string
		row                 []string
		want                string
	}{
		{"no partition id", "eventuate", eventuateTable, []string{"e1", "d", `{"ID":"e1"}`, "text"}, `d e1 {"payload":"text","headers":{"ID":"e1"}}`},
		{"database ids", "eventuate", eventuateTable, []string{"", "d", `{"PARTITION_ID":"k"}`, "{}"}, "rejected: bad_value"},
		{"string value", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{},"Value":"2026-01-02"}`}, `n 7 "2026-01-02"`},
		{"empty key", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{"cap-kafka-key":""},"Value":1}`}, "n 7 1"},
		{"null key", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{"cap-kafka-key":null},"Value":1}`}, "n 7 1"},
		{"object as key", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{"cap-kafka-key":{}},"Value":1}`}, "n 7 1"},
		{"blank key", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{"cap-kafka-key":" "},"Value":1}`}, "n   1"},
		{"several types", "masstransit", transitTable, transit("urn:message:A.B:Placed;urn:message:A:IEvent"), "A.B.Placed m {}"},
		{"nested", "masstransit", transitTable, transit("urn:message:A.B:Orders+V1+Placed"), "A.B.Orders-V1-Placed m {}"},
		{"generic", "masstransit", transitTable, transit("urn:message:A:Envelope[[A:Placed]]"), "A.Envelope--Placed-- m {}"},
		{"generics", "masstransit", transitTable, transit("urn:message:A:Pair[[B:List[[A:X]]],[A:Y[]]]"), "A.Pair--B.List--A.X-----Y__-- m {}"},
		{"array", "masstransit", transitTable, transit("urn:message:A:Placed[]"), "A.Placed__ m {}"},
		{"custom", "masstransit", transitTable, transit("urn:message:order-placed;urn:message:A:IEvent"), "order-placed m {}"},
		{"custom scheme", "masstransit", transitTable, transit("shop:orders/placed:v1"), "shop.orders.placed.v1 m {}"},
		{"unbalanced", "masstransit", transitTable, transit("urn:message:a]]],[b"), "a-----b m {}"},
		{"null value", "cap", capTable, []string{"7", "v1", "n", `{"Headers":{},"Value":null}`}, "n 7 null"},
		{"camelCase members", "cap", capTable, []string{"7", "v1", "n", `{"headers":{},"value":1}`}, "rejected: null_payload"},
		{"nil payload", "watermill", watermillTable, []string{"1", "u", "", null, "null"}, "orders u "},
		{"nil payload", "watermill-forwarder", forwarderTable, []string{"1", "w", "", `{"destination_topic":"t","uuid":"u","payload":null,"metadata":null}`}, "t u "},
		{"not wrapped", "watermill-forwarder", forwarderTable, []string{"1", "w", "", `{"total":1}`}, "rejected: bad_value"},
		{"nested class", "modulith", modulithTable, []string{"1", "a.Out.externalize(a.B)", "com.shop.order.Events$Placed", "{}"}, "order.Placed 1 {}"},
		{"other listener", "modulith", modulithTable, []string{"1", "a.externalized.Stock.on(a.Externalized)", "a.Externalized", "{}"}, "not an event"},
	} {
		router, err := NewRouter(configtest.Load(t, "OUTBOXD_PRESET="+c.preset))
		if err != nil {
			t.Fatal(err)
		}
		row := source.Row{Table: textTable(c.table), Tx: &source.Tx{}}
		for i := range row.Table.Columns {
			row.Values = append(row.Values, source.Value{State: source.Null})
			if i < len(c.row) && c.row[i] != null {
				row.Values[i] = source.Value{State: source.Present, Data: []byte(c.row[i])}
			}
		}
		got := "not an event"
		if router.Selects(&row) {
			messages, err := router.Route([]source.Row{row}, nil)
			if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
				got = "rejected: " + refusal.Reason
			} else {
				got = fmt.Sprintf("%s %s %s", messages[0].Topic, messages[0].Key, messages[0].Value)
			}
		}
		if got != c.want {
			t.Errorf("%s, %s: %q, want %q", c.preset, c.name, got, c.want)
		}
	}
}

// Each suggested setting is applied, and must leave no suggestion.
func TestSuggestsSettingsForUnusedColumns(t *testing.T) {
	t.Parallel()
	suggested := regexp.MustCompile(`[Tt]o (?:use it|send) [^;.]*set (OUTBOXD_[^ ;.]+)`)
	for _, c := range []struct{ table, env, want string }{
		{"outbox id topic payload", "", "OUTBOXD_TOPIC='{column:topic}'"},
		{"outbox id event_name payload", "", "OUTBOXD_COLUMN_EVENT_TYPE=event_name"},
		{"outbox id event_kind payload", "", "OUTBOXD_COLUMN_EVENT_TYPE=event_kind"},
		{"outbox id headers payload", "OUTBOXD_COLUMN_HEADERS=none", ""},
		{"outbox id headers payload", "OUTBOXD_TABLES=a=outbox OUTBOXD_COLUMN_HEADERS=none", ""},
		{"outbox id headers payload", "OUTBOXD_TABLES=a=outbox OUTBOXD_TABLE_A_COLUMN_HEADERS=none", ""},
		{"outbox id headers payload", "OUTBOXD_TABLES=a=outbox", "OUTBOXD_TABLE_A_COLUMN_HEADERS=headers"},
		{"outbox id command_type payload", "", "OUTBOXD_COLUMN_EVENT_TYPE=command_type"},
		{"outbox id name data", "OUTBOXD_COLUMN_PAYLOAD=data", "OUTBOXD_COLUMN_EVENT_TYPE=name"},
		{"outbox id name payload", "", ""},
		{"outbox id aggregateId eventType payload", "", "OUTBOXD_COLUMN_EVENT_TYPE=eventType"},
		{"outbox id destination_topic headers payload", "", "OUTBOXD_TOPIC='{column:destination_topic}' OUTBOXD_COLUMN_HEADERS=headers"},
		{"outbox id PartitionKey payload", "", "OUTBOXD_COLUMN_AGGREGATE_ID=PartitionKey"},
		{"outbox id key partition_key payload", "", ""},
		{"outbox id traceparent payload", "", "OUTBOXD_COLUMN_PLACEMENT=traceparent:header"},
		{"outbox id scheduled_at payload", "", "OUTBOXD_COLUMN_PLACEMENT=scheduled_at:header"},
		{
			"outbox id tenant scheduled_at traceparent payload", "OUTBOXD_COLUMN_PLACEMENT=tenant:header:t",
			"OUTBOXD_COLUMN_PLACEMENT=tenant:header:t,scheduled_at:header,traceparent:header",
		},
		{"outbox id topic payload", "OUTBOXD_TABLES=a=outbox", "OUTBOXD_TABLE_A_TOPIC='{column:topic}'"},
		{"outbox id topic payload", "OUTBOXD_TOPIC=orders", ""},
		{"outbox id topic scheduled_at payload", "OUTBOXD_PRESET=none", ""},
		{"outbox id topic payload", "OUTBOXD_COLUMN_PLACEMENT=topic:header", ""},
		{"outbox id event_name payload", "OUTBOXD_COLUMN_EVENT_TYPE=none", ""},
		{"outbox id aggregate_id key event_type event_name payload created_at", "", ""},
	} {
		suggestions := func(env string) string {
			var settings []string
			for _, match := range suggested.FindAllStringSubmatch(mappingWarning(t, c.table, env), -1) {
				settings = append(settings, match[1])
			}
			return strings.Join(settings, " ")
		}
		got := suggestions(c.env)
		if got != c.want {
			t.Errorf("%s with %q: %q, want %q", c.table, c.env, got, c.want)
		}
		if left := suggestions(c.env + " " + strings.Join(configtest.Pasted(t, got, strings.Fields(c.env)...), " ")); left != "" {
			t.Errorf("%s with %q still suggests %q", c.table, got, left)
		}
	}
}

func TestListsSeveralColumnsThatMayBeTheKey(t *testing.T) {
	t.Parallel()
	expect.Contains(t, "warning", mappingWarning(t, "outbox id key partition_key payload", ""), "named like a key: partition_key, key.", "out of order")
}

func TestStartSuggestsNoKeyBesideAPoller(t *testing.T) {
	t.Parallel()
	var warning string
	validate, err := PolledTableValidator(configtest.Load(t), func(*config.Config, *source.Table) bool { return true },
		func(m transform.Mapping) { warning = m.Warning })
	expect.Equal(t, "error", errors.Join(err, validate(textTable("outbox id partition_key payload"))), nil)
	expect.Contains(t, "warning", warning, "named like a key: partition_key.", "out of order")
	expect.Lacks(t, "warning", warning, "=partition_key")
}

func TestTypeBesideTheEventsOwnIDIsNotPolymorphic(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_COLUMN_ID=msg_id")
	hints := ColumnHints(c, textTable("outbox msg_id msg_type domain_event_id domain_event_type owner_id owner_type payload"))
	expect.Equal(t, "settings", fmt.Sprint(configtest.Pasted(t, strings.Join(hints, " "))),
		"[OUTBOXD_COLUMN_EVENT_TYPE=msg_type OUTBOXD_COLUMN_EVENT_TYPE=domain_event_type]")
}

func TestBinaryUUIDsGetOneFix(t *testing.T) {
	t.Parallel()
	const bytes, text = "0123456789abcdef", "30313233-3435-3637-3839-616263646566"
	const preset = "OUTBOXD_PRESET=hibernate"
	for columns, presetFits := range map[string]bool{"id aggregate_id": true, "id aggregateid": true, "event_id aggregate_id": false} {
		table := textTable("outbox " + columns + " payload")
		row := source.Row{Table: table, Tx: &source.Tx{}}
		for i := range table.Columns {
			table.Columns[i].Type, table.Columns[i].Kind = "binary(16)", source.Bytes
			row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(bytes)})
		}
		publish := func(settings, want string) (warning string) {
			router, err := NewRouter(configtest.Load(t, configtest.Pasted(t, settings)...))
			if err != nil {
				t.Fatal(err)
			}
			messages, err := router.Route([]source.Row{row}, nil)
			if err != nil || string(messages[0].Key) != want || string(messages[0].Headers[0].Value) != want {
				t.Errorf("%s with %q: %+v, %v; want the key and id %s", columns, settings, messages, err, want)
			}
			mapping, _ := router.Describe(table)
			return mapping.Warning
		}

		warning := publish("", bytes)
		if strings.Count(warning, "raw bytes") != 1 || strings.Contains(warning, preset) != presetFits {
			t.Errorf("%s: warning %q, want one finding, and the preset: %v", columns, warning, presetFits)
		}
		settings := strings.Join(regexp.MustCompile(`OUTBOXD_\w+='[^']+'`).FindAllString(warning, -1), " ")
		fixes := map[string]string{settings: text, strings.ReplaceAll(settings, "|uuid", ""): bytes}
		if presetFits {
			fixes[preset] = text
		}
		for fix, want := range fixes {
			if left := publish(fix, want); left != "" {
				t.Errorf("%s with %q still warns: %s", columns, fix, left)
			}
		}
	}
}

func TestWarnsThatDelaysAreIgnored(t *testing.T) {
	t.Parallel()
	const want = `Column "scheduledAt" of table public.outbox does not delay an event`
	if got := mappingWarning(t, "outbox id aggregate_id scheduledAt payload", ""); !strings.HasPrefix(got, want) {
		t.Errorf("warning %q, want %q", got, want)
	}
}

func mappingWarning(t *testing.T, table, env string) (warning string) {
	t.Helper()
	validate, err := TableValidator(configtest.Load(t, strings.Fields(env)...), func(m transform.Mapping) { warning = m.Warning })
	if err != nil {
		t.Fatal(err)
	}
	if err := validate(textTable(table)); err != nil {
		t.Fatal(err)
	}
	return warning
}

func TestHintsFollowTheFormOfAName(t *testing.T) {
	t.Parallel()
	for column, want := range map[string]string{
		"record_type":        `To use column "record_type" as the event type, set OUTBOXD_COLUMN_EVENT_TYPE=record_type.`,
		"PayloadType":        `To use column "PayloadType" as the event type, set OUTBOXD_COLUMN_EVENT_TYPE=PayloadType.`,
		"Record Type":        `To use column "Record Type" as the event type, set OUTBOXD_COLUMN_EVENT_TYPE='Record Type'.`,
		"sender's kind":      `To use column "sender's kind" as the event type, set OUTBOXD_COLUMN_EVENT_TYPE="sender's kind".`,
		"$queue":             `To use column "$queue" as the topic, set OUTBOXD_TOPIC='{column:$queue}'.`,
		"routing_key":        "",
		"outboxable_type":    "",
		"content_type":       "",
		"MimeType":           "",
		"tracingspancontext": `To send column "tracingspancontext" as the trace context, set OUTBOXD_COLUMN_TRACE=tracingspancontext and OUTBOXD_HEADERS=id,traceparent.`,
		"retry_count":        "",
	} {
		table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}, {Name: "outboxable_id"}, {Name: column}}}
		hints := strings.Join(ColumnHints(configtest.Load(t), table), " ")
		expect.Equal(t, column, hints, want)

		validate, err := TableValidator(configtest.Load(t), func(m transform.Mapping) { expect.Lacks(t, "warning", m.Warning, "not published") })
		expect.Equal(t, column+": error", errors.Join(err, validate(table)), nil)

		applied := configtest.Load(t, configtest.Pasted(t, hints)...)
		expect.Equal(t, column+" is unused with the hint's settings", slices.Contains(UnusedColumns(applied, table), column), want == "")
	}
}

func TestSuggestedSettingNamesTheTable(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"shop_outbox", "Order Outbox", `a"b, $outbox`, "outbox.*"} {
		err := database.SuggestTable(fault.Config(fault.CodeTableMissing, "", nil, "absent"), []database.CatalogColumn{{Schema: "public", Table: name, Name: "payload"}}, "public", 1)
		tables := configtest.Load(t, configtest.Pasted(t, fault.As(err).Fix.String())...).Tables
		if len(tables) != 1 || tables[0].IsPattern() || !tables[0].Matches(source.TableName{Schema: "public", Name: name}) {
			t.Errorf("%s: the setting selects %v", name, tables)
		}
	}
}
