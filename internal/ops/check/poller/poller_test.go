package poller

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	rows, sentRows = 260, 257 // the ids begin at 1
	null           = "NULL"
	created        = "2027-01-01 10:00:00"
	later          = "2027-01-01 10:00:01"
)

// column is a column of a fake table, with its value in each row.
type column struct {
	source.Column
	initial string // its default
	value   func(id int) string
}

func byState(name, sqlType string, kind source.Kind, sent, unsent string) column {
	return column{Column: source.Column{Name: name, Type: sqlType, Kind: kind, NotNull: unsent != null}, value: func(id int) string {
		if id <= sentRows {
			return sent
		}
		return unsent
	}}
}

func (c column) withDefault(sql string) column {
	c.initial = sql
	return c
}

// except gives some rows another value.
func (c column) except(value string, selects func(id int) bool) column {
	usual := c.value
	c.value = func(id int) string {
		if selects(id) {
			return value
		}
		return usual(id)
	}
	return c
}

func sentAt(name string) column             { return byState(name, "timestamp", source.Time, later, null) }
func text(name, sent, unsent string) column { return byState(name, "text", source.Text, sent, unsent) }
func number(name, sent, unsent string) column {
	return byState(name, "int4", source.Number, sent, unsent)
}

func order(id int) string   { return strconv.Itoa(1000 + id/2) }
func payload(id int) string { return fmt.Sprintf(`{"secret": "s%d", "order_id": %s}`, id, order(id)) }

// team is a table, and the topic that its poller writes.
type team struct {
	env        []string
	keyColumn  string // by default, aggregate_id
	columns    []column
	payload    func(id int) string
	inTopic    func(id int) bool // by default, the first sentRows
	record     func(id int, r *kafkaconn.Record)
	partitions int32
	markErr    error
	readErr    error // ends the read, after the records
}

func (tm team) examine(t *testing.T, showPayload bool, env ...string) Report {
	t.Helper()
	if tm.payload == nil {
		tm.payload = payload
	}
	columns := append([]column{
		{Column: source.Column{Name: "id", Type: "int8", Kind: source.Number}, value: strconv.Itoa},
		{Column: source.Column{Name: cmp.Or(tm.keyColumn, "aggregate_id"), Type: "text"}, value: order},
		{Column: source.Column{Name: "payload", Type: "jsonb", Kind: source.JSON}, value: tm.payload},
		text("aggregate_type", "order", "order"), text("event_type", "Placed", "Placed"), number("attempts", "1", "1"),
		byState("created_at", "timestamp", source.Time, created, created),
	}, tm.columns...)
	table := &source.Table{Schema: "public", Name: "outbox"}
	sample := database.RowSample{Defaults: map[string]string{}}
	for _, c := range columns {
		table.Columns = append(table.Columns, c.Column)
		sample.Defaults[c.Name] = c.initial
	}
	for id := rows; id > 0; id-- {
		row := source.Row{Table: table, Tx: &source.Tx{}}
		for _, c := range columns {
			value := source.Value{State: source.Present, Data: []byte(c.value(id))}
			if c.value(id) == null {
				value = source.Value{State: source.Null}
			}
			row.Values = append(row.Values, value)
		}
		sample.Recent = append(sample.Recent, row)
	}
	read := func(_ context.Context, _ []string, visit func(*kafkaconn.Record) error) (map[string]Topic, error) {
		for id := 1; id <= rows; id++ {
			if (tm.inTopic == nil && id > sentRows) || (tm.inTopic != nil && !tm.inTopic(id)) {
				continue
			}
			r := &kafkaconn.Record{Topic: "events", Key: []byte(order(id)), Value: []byte(strings.ReplaceAll(tm.payload(id), " ", ""))}
			if tm.record != nil {
				tm.record(id, r)
			}
			if err := visit(r); err != nil {
				return nil, err
			}
		}
		return map[string]Topic{"events": {tm.partitions, true}, "other": {1, true}, "new": {1, false}}, tm.readErr
	}
	tryMark := func(context.Context, *source.Table, string) error { return tm.markErr }
	c := configtest.Load(t, slices.Concat([]string{"OUTBOXD_TOPIC=events", "OUTBOXD_START=snapshot"}, tm.env, env)...)
	return Examine(t.Context(), c, []database.RowSample{sample}, Servers{read, tryMark}, showPayload)
}

// printed returns the settings in some results, as an env file and a shell read them.
func printed(t *testing.T, results ...preflight.Result) []string {
	t.Helper()
	var file []string
	for _, r := range results {
		file = append(file, r.Fix.Advice().Commands()...)
	}
	return configtest.Pasted(t, strings.Join(file, "\n"), "OUTBOXD_START=snapshot")
}

func TestRecognizesTheMark(t *testing.T) {
	t.Parallel()
	const silent, named, tip = "silent", "only named", "only a tip"
	everyFifth := func(id int) bool { return id%5 == 0 }
	all := func(int) bool { return true }
	mysql := []string{"OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop"}
	failedFifth := func(id int) bool { return id <= sentRows && !everyFifth(id) }
	for name, c := range map[string]struct {
		team
		want string
	}{
		"a time": {team{columns: []column{sentAt("published_at")}}, "published_at IS NULL | published_at = now()"},
		"a time with DEFAULT NULL": {team{columns: []column{sentAt("sent_at").withDefault("NULL::timestamp without time zone")}},
			"sent_at IS NULL | sent_at = now()"},
		"a boolean": {team{columns: []column{byState("sent", "bool", source.Boolean, "t", "f")}}, "sent <> true | sent = true"},
		"a bit":     {team{env: mysql, columns: []column{byState("isSent", "bit(1)", source.Bytes, "\x01", null)}}, "isSent IS NULL OR isSent <> 1 | isSent = 1"},
		"a status and a time": {team{env: mysql, inTopic: failedFifth, columns: []column{
			byState("processed_at", "datetime(3)", source.Time, later, null), text("status", "processed", "pending").except("failed", everyFifth),
		}}, "status <> 'processed' | status = 'processed', processed_at = now(6)"},
		"names in quotes": {team{columns: []column{text("Status", "Sent", "New")}}, `"Status" <> $v$Sent$v$ | "Status" = $v$Sent$v$`},
		"1 means unsent":  {team{columns: []column{number("status", "2", "1")}}, "status <> 2 | status = 2"},
		"1 means unsent, and the poller has sent those rows since they were read": {
			team{inTopic: all, columns: []column{number("status", "2", "1").withDefault("1")}}, "status <> 2 | status = 2"},
		"a code, without any other value": {team{inTopic: all, columns: []column{number("status", "2", "2")}}, named},
		"a constant code beside a time": {team{columns: []column{number("status", "1", "1").withDefault("0"), sentAt("sent_at")}},
			"sent_at IS NULL OR status <> 1 | sent_at = now(), status = 1"},
		"the oldest records have expired": {team{inTopic: func(id int) bool { return id > 30 && id <= sentRows }, columns: []column{sentAt("sent_at")}},
			"sent_at IS NULL | sent_at = now()"},

		"a mark that outboxd may not set": {team{markErr: fault.Config(fault.CodeConfig, "", nil, "refused"), columns: []column{sentAt("sent_at")}},
			"sent_at IS NULL"},
		"a mark that needs a grant": {team{markErr: fault.Config(fault.CodeGrantMissing, "", nil, "denied"), columns: []column{sentAt("sent_at")}},
			"sent_at IS NULL | sent_at = now()"},

		"two marks, of which one may be a claim": {team{columns: []column{sentAt("dispatched_at"), sentAt("delivered_at")}},
			"dispatched_at IS NULL OR delivered_at IS NULL | dispatched_at = now(), delivered_at = now()"},
		"a start that would skip the unsent rows": {team{env: []string{"OUTBOXD_START=now", "OUTBOXD_SNAPSHOT_WHERE=sent_at IS NULL", "OUTBOXD_MARK_DELIVERED=sent_at = now()"},
			columns: []column{sentAt("sent_at")}}, "OUTBOXD_START=snapshot:DATE"},
		"an old claim": {team{inTopic: func(id int) bool { return id <= sentRows && id != 10 }, columns: []column{
			sentAt("dispatched_at"), sentAt("delivered_at").except(null, func(id int) bool { return id == 10 })}},
			"delivered_at IS NULL | delivered_at = now()"},

		"two words for sent":                    {team{columns: []column{text("status", "sent", "new").except("published", func(id int) bool { return id > 200 && id <= sentRows })}}, named},
		"archived rows":                         {team{columns: []column{text("status", "sent", "new").except("archived", func(id int) bool { return id < 50 })}}, named},
		"a topic that was never used":           {team{env: []string{"OUTBOXD_TOPIC=new"}, columns: []column{sentAt("sent_at")}}, tip},
		"another topic":                         {team{env: []string{"OUTBOXD_TOPIC=other"}, columns: []column{sentAt("sent_at")}}, named},
		"some marked rows are not in the topic": {team{inTopic: failedFifth, columns: []column{sentAt("sent_at")}}, named},
		"equal payloads":                        {team{payload: func(int) string { return "{}" }, columns: []column{sentAt("sent_at")}}, named},
		"a time as a number":                    {team{columns: []column{number("sent_at", "1700000000", null)}}, named},

		"no such column":            {team{}, silent},
		"nothing is marked":         {team{columns: []column{sentAt("sent_at").except(null, all)}}, silent},
		"a delay":                   {team{columns: []column{sentAt("publish_at")}}, silent},
		"a time that has a default": {team{columns: []column{sentAt("published_at").withDefault("now()")}}, silent},
		"an article's time":         {team{columns: []column{sentAt("published_at").except("2026-12-01 00:00:00", all)}}, silent},
		"the application's time, beside another relay": {team{inTopic: all, columns: []column{sentAt("published_at").except(null, everyFifth)}}, silent},
		"an order's status, beside another relay":      {team{inTopic: all, columns: []column{text("status", "delivered", "paid").except("paid", everyFifth)}}, silent},
		"a constant status, beside another relay":      {team{inTopic: all, columns: []column{text("status", "NEW", "NEW")}}, silent},
		"the condition is set":                         {team{env: []string{"OUTBOXD_SNAPSHOT_WHERE=sent_at IS NULL"}, columns: []column{sentAt("sent_at")}}, silent},
	} {
		got := silent
		if start := c.examine(t, false).Start; start != nil {
			got = map[preflight.Status]string{preflight.StatusOK: tip, preflight.StatusWarn: named}[start.Status]
			if settings := printed(t, *start); len(settings) > 0 {
				got = strings.NewReplacer("OUTBOXD_SNAPSHOT_WHERE=", "", "OUTBOXD_MARK_DELIVERED=", "").Replace(strings.Join(settings, " | "))
				got = regexp.MustCompile(`snapshot:[\d-]{10}$`).ReplaceAllString(got, "snapshot:DATE")
			}
		}
		expect.Equal(t, name, got, c.want)
	}
}

func TestNamesTheOtherStatuses(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{text("status", "sent", "pending").except("failed", func(id int) bool { return id == rows })}}
	expect.Contains(t, "fix", tm.examine(t, false).Start.Fix.String(), "failed, pending")
	tm.columns = []column{sentAt("sent_at"), number("status", "9", "0").except("4", func(id int) bool { return id == rows })}
	expect.Contains(t, "fix for a code", tm.examine(t, false).Start.Fix.String(), "0, 4")
}

func wrap(format string) func(int, *kafkaconn.Record) {
	return func(id int, r *kafkaconn.Record) {
		r.Value = []byte(strings.NewReplacer("ORDER", order(id), "ID", strconv.Itoa(id), "QUOTED", strconv.Quote(payload(id)), "PAYLOAD", payload(id)).Replace(format))
	}
}

// inCRC32 places a record as librdkafka does, among four partitions.
func inCRC32(_ int, r *kafkaconn.Record) { r.Partition = partitioner.CRC32.Partition(r.Key, 4) }

func header(name string, value func(int) string) func(int, *kafkaconn.Record) {
	return func(id int, r *kafkaconn.Record) {
		r.Headers = []kafkaconn.Header{{Name: name, Value: []byte(value(id))}}
	}
}

func TestPrintedSettingsMakeTheRecordsEqual(t *testing.T) {
	t.Parallel()
	for want, tm := range map[string]team{
		"PAYLOAD_FORMAT=connect-json COLUMN_PLACEMENT=aggregate_id:envelope,aggregate_type:envelope EXPAND_JSON=true": {
			record: wrap(`{"aggregate_type": "order", "aggregate_id": "ORDER", "payload": PAYLOAD}`)},
		"PAYLOAD_FORMAT=connect-json COLUMN_PLACEMENT=id:envelope:eventId,event_type:envelope:type": {
			record: wrap(`{"eventId": ID, "type": "Placed", "payload": QUOTED}`)},
		"KAFKA_PARTITIONER=crc32":               {partitions: 4, record: inCRC32},
		"PAYLOAD_FORMAT=raw":                    {env: []string{"OUTBOXD_PAYLOAD_FORMAT=envelope"}},
		"COLUMN_AGGREGATE_ID=Order Key":         {keyColumn: "Order Key"},
		"COLUMN_AGGREGATE_ID=id":                {record: func(id int, r *kafkaconn.Record) { r.Key = fmt.Append(nil, id) }},
		"COLUMN_AGGREGATE_ID=$.secret":          {record: func(id int, r *kafkaconn.Record) { r.Key = fmt.Append(nil, "s", id) }},
		"COLUMN_PLACEMENT=id:header:x-event-id": {record: header("x-event-id", strconv.Itoa)},
		"COLUMN_PLACEMENT=source:header":        {columns: []column{text("source", "shop", "shop")}, record: header("source", func(int) string { return "shop" })},
		"COLUMN_HEADERS=extra":                  {columns: []column{text("extra", `{"tenant": "a"}`, "{}")}, record: header("tenant", func(int) string { return "a" })},
	} {
		tm.columns = append(tm.columns, sentAt("sent_at"))
		records := tm.examine(t, false).Records
		settings := printed(t, records...)
		expect.Equal(t, "settings", strings.ReplaceAll(strings.Join(settings, " "), config.Prefix, ""), want)
		expect.Lacks(t, want, fmt.Sprint(records), "s257")
		after := tm.examine(t, false, settings...).Records[0]
		expect.Contains(t, want, after.Found, "the same records", "200 recent rows")
		expect.Equal(t, want+": status", after.Status, preflight.StatusOK)
	}
}

func TestOnlyShowsWhatNoSettingMakesEqual(t *testing.T) {
	t.Parallel()
	byKind := func(id int) string {
		return fmt.Sprintf(`{"n": %d, "%s": "k%s"}`, id, []string{"order_id", "user_id"}[id%2], order(id))
	}
	for want, tm := range map[string]team{
		`its value is {"data": the payload, "id": a number}, and outboxd's is the payload`: {record: wrap(`{"id": ID, "data": PAYLOAD}`)},
		`its value is {"payload": the payload, "version": a number}`:                       {record: wrap(`{"version": 1, "payload": PAYLOAD}`)},
		`headers "version" are missing`:                                                    {record: header("version", func(int) string { return "1" })},
		"25 marked rows have no record":                                                    {inTopic: func(id int) bool { return id <= sentRows && id%10 != 0 }},
		"in another partition":                                                             {partitions: 4},
		"1 of 1 are in another partition":                                                  {partitions: 4, inTopic: func(id int) bool { return id == sentRows }, record: inCRC32},
		`headers "id" are missing or different`:                                            {record: header("id", order)},
		"its key is $.order_id in some records and $.user_id in others": {
			payload: byKind, record: func(id int, r *kafkaconn.Record) { r.Key = []byte("k" + order(id)) }},
	} {
		tm.columns = []column{sentAt("sent_at")}
		r := tm.examine(t, false).Records[0]
		expect.Contains(t, "found", r.Found, want)
		expect.Equal(t, want+": status", r.Status, preflight.StatusWarn)
		expect.Equal(t, want+": settings", fmt.Sprint(printed(t, r)), "[]")
		expect.Lacks(t, want, fmt.Sprint(r), "s257")
	}
}

// hintsAfter returns the warning about the columns that remains after a comparison.
func hintsAfter(report Report, columns ...string) string {
	table := &source.Table{Schema: "public", Name: "outbox"}
	for _, name := range append(columns, "id", "payload") {
		table.Columns = append(table.Columns, source.Column{Name: name, Type: "text"})
	}
	return routing.Warning(report.Settled["public.outbox"], table)
}

func TestComparedKeyOverrulesTheNames(t *testing.T) {
	t.Parallel()
	tm := team{keyColumn: "key", columns: []column{text("partition_key", "", ""), sentAt("sent_at")}}
	report := tm.examine(t, false)
	expect.Equal(t, "settings", fmt.Sprint(printed(t, report.Records...)), "[OUTBOXD_COLUMN_AGGREGATE_ID=key]")
	expect.Equal(t, "hints", hintsAfter(report, "key", "partition_key"), "")
	expect.Contains(t, "hints on a delay", hintsAfter(report, "key", "scheduled_at"), "does not delay an event")

	tm.env = []string{"OUTBOXD_TABLES=a=outbox"}
	expect.Contains(t, "hints with an alias", hintsAfter(tm.examine(t, false), "key", "headers"), "OUTBOXD_TABLE_A_COLUMN_HEADERS=headers")

	tm.record = func(id int, r *kafkaconn.Record) { r.Key = fmt.Append(nil, id) }
	expect.Equal(t, "hints if the key is the id", hintsAfter(tm.examine(t, false), "partition_key"), "")
	tm.record = func(_ int, r *kafkaconn.Record) { r.Key = nil }
	expect.Contains(t, "hints if the poller sends no key", hintsAfter(tm.examine(t, false), "partition_key"), "=partition_key")
}

func TestComparisonDeclinesOnlyAPresetThatIsNotChosen(t *testing.T) {
	t.Parallel()
	table := &source.Table{Schema: "public", Name: "outbox"}
	for name := range strings.FieldsSeq("id destination headers payload published message_partition creation_time") {
		table.Columns = append(table.Columns, source.Column{Name: name, Type: "text"})
	}
	for chosen, want := range map[string]string{"": "none", "eventuate": "eventuate"} {
		comp := comparison{config: configtest.Load(t, "OUTBOXD_PRESET="+chosen), table: table}
		expect.Equal(t, "preset after "+chosen, comp.settled().Event.Preset, want)
	}
}

func TestConditionIsEnoughToCompare(t *testing.T) {
	t.Parallel()
	tm := team{keyColumn: "key", columns: []column{text("partition_key", "", ""), sentAt("gone_at")}}
	expect.Equal(t, "results without a condition", len(tm.examine(t, false).Results()), 0)

	tm.env = []string{"OUTBOXD_SNAPSHOT_WHERE=gone_at IS NULL", "OUTBOXD_COLUMN_AGGREGATE_ID=partition_key"}
	settings := printed(t, tm.examine(t, false).Results()...)
	expect.Equal(t, "settings", fmt.Sprint(settings), "[OUTBOXD_COLUMN_AGGREGATE_ID=key]")
	after := tm.examine(t, false, settings...).Results()
	if len(after) != 1 || after[0].Status != preflight.StatusOK {
		t.Errorf("with those settings: %+v, want one result that passes", after)
	}
	expect.Equal(t, "results without pairs", len(tm.examine(t, false, "OUTBOXD_TOPIC=other").Results()), 0)
}

func TestEqualKeysNameTheColumnsThatFit(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{text("tenant", "acme", "acme"), text("brand", "acme", "acme"), sentAt("sent_at")},
		record: func(_ int, r *kafkaconn.Record) { r.Key = []byte("acme") }}
	r := tm.examine(t, false).Records[0]
	expect.Contains(t, "found", r.Found, "the same in all sampled records, which fits tenant, brand")
	expect.Equal(t, "settings", fmt.Sprint(printed(t, r)), "[]")
	expect.Contains(t, "with one of them", tm.examine(t, false, "OUTBOXD_COLUMN_AGGREGATE_ID=tenant").Records[0].Found, "the same records")
}

func TestAdviceToStartWithASnapshotHasALastDay(t *testing.T) {
	t.Parallel()
	start := team{columns: []column{sentAt("sent_at")}}.examine(t, false, "OUTBOXD_START=auto").Start
	expect.Contains(t, "lines to paste", fmt.Sprint(printed(t, *start)), "OUTBOXD_START=snapshot:")

	refusal := fault.New(fault.CodeStartChoice, fault.ExitConfig, nil, "it has rows")
	Report{Start: start}.Advise(refusal)
	expect.Contains(t, "the fix of a refusal", refusal.Fix.String(), "OUTBOXD_START=snapshot:")
}

func TestRecordsOfAnEarlierSwitchAreNoDifference(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{sentAt("sent_at")}, record: func(id int, r *kafkaconn.Record) {
		if id < sentRows-30 {
			header("id", strconv.Itoa)(id, r)
		}
	}}
	expect.Contains(t, "found", tm.examine(t, false).Records[0].Found, "the same records")
}

func TestSaysIfItHasComparedNothing(t *testing.T) {
	t.Parallel()
	r := team{columns: []column{sentAt("sent_at")}}.examine(t, false, "OUTBOXD_TOPIC=other", "OUTBOXD_SNAPSHOT_WHERE=sent_at IS NULL").Records[0]
	expect.Contains(t, "found", r.Found, "not compared")
	expect.Equal(t, "status", r.Status, preflight.StatusWarn)
}

// A read that has run out of time lacks the records of some partitions.
func TestUnfinishedReadShowsNothing(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{sentAt("sent_at")}, readErr: context.DeadlineExceeded, inTopic: func(id int) bool { return id%4 != 0 }}
	first := tm.examine(t, false)
	expect.Equal(t, "results on the records", len(first.Records), 0)
	expect.Contains(t, "fix", first.Start.Fix.String(), "run it again")

	records := tm.examine(t, false, "OUTBOXD_SNAPSHOT_WHERE=sent_at IS NULL").Records
	if len(records) != 1 || !strings.Contains(records[0].Found, "because the topics could not be read") {
		t.Fatalf("with a filter: %+v", records)
	}
	expect.Equal(t, "status with a filter", records[0].Status, preflight.StatusWarn)
	expect.Contains(t, "fix with a filter", records[0].Fix.String(), "run it again")
}

func TestShowsValuesOnRequest(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{sentAt("sent_at")}, record: wrap(`{"data": PAYLOAD}`)}
	found := tm.examine(t, true).Records[0].Found
	expect.Equal(t, "payloads in "+found, strings.Count(found, "s257"), 2)
}
