package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// deviations lists every way in which outboxd's record may differ from Debezium's.
// docs/reference/debezium.md describes them for users.
var deviations = map[string]string{
	"null payload":       "without the tombstone option, NULL becomes an accidental tombstone (StringConverter) or the text null (JsonConverter); outboxd rejects the event",
	"null key":           "a NULL aggregate id becomes no key, or the text null and thus one partition (JsonConverter); outboxd follows OUTBOXD_ON_NULL_KEY",
	"lost bytes":         "StringConverter prints the Java object of a binary payload or header; outboxd sends the bytes, in base64 for a header",
	"binary converter":   "BinaryDataConverter and ByteArrayConverter fail on text; outboxd sends the text's bytes",
	"timestamp":          "Debezium accepts only three time types; outboxd accepts all of them, and numbers",
	"time before 1970":   "a time before 1970 becomes -1, which the producer rejects; outboxd keeps the time, which the sink rejects",
	"partition":          "Debezium accepts only 32-bit integers; outboxd accepts every integer type",
	"negative partition": "Debezium fails in the producer; outboxd rejects the event and identifies it",
	"route type":         "Debezium routes only by strings; outboxd uses the text of any column",
	"null route":         "Debezium throws a NullPointerException; outboxd rejects the event and identifies it",
	"empty route":        "Debezium uses the topic \"outbox.event.\"; outboxd rejects the event",
	"missing column":     "Debezium fails at the first event; outboxd fails at startup and lists the columns",
	"two headers":        "a name used twice produces two headers; outboxd sends one if the column is the same, and otherwise fails at startup",
	"expanded":           "Debezium parses the payload, infers a schema and reformats it, or fails; outboxd sends the server's text",
	"inferred":           "with schemas, Debezium drops nulls, empty arrays, digits and nested members, or fails; outboxd keeps them, or sends the payload as a string",
	"schema name":        "Debezium reuses the first aggregate type's schema name; outboxd names each schema after its own type",
	"bad placement":      "Debezium throws a NullPointerException at the first event; outboxd fails at startup",
	"run id":             "Debezium adds a fourth context header with a random run id; outboxd sends the three constant ones",
}

// parityCase is one row and the configuration for routing it.
type parityCase struct {
	name  string
	input routerInput
	// deviation is a key of deviations, or "" if the records must be equal. For a deviation,
	// want is a substring of outboxd's formatted record or error.
	deviation, want string
}

const commitTime = 1700000000123

// routerTypes maps SQL type names to Router.java's type names.
var routerTypes = map[string]string{
	"varchar": "string", "text": "string", "smallint": "int16", "integer": "int32", "bigint": "int64", "real": "float32", "double precision": "float64",
	"boolean": "boolean", "bytea": "bytes", "jsonb": "json", "uuid": "uuid", "numeric(10,2)": "decimal:10:2", "numeric(20,0)": "decimal:20:0", "date": "date", "time without time zone": "time",
	"timestamp(3) without time zone": "timestamp", "timestamp without time zone": "microtimestamp", "timestamp with time zone": "zoned",
}

func kindOf(sqlType string) source.Kind {
	switch base, _, _ := strings.Cut(sqlType, "("); base {
	case "jsonb":
		return source.JSON
	case "bytea":
		return source.Bytes
	case "boolean":
		return source.Boolean
	case "smallint", "integer", "bigint", "real", "double precision", "numeric":
		return source.Number
	case "date", "time without time zone", "timestamp", "timestamp without time zone", "timestamp with time zone":
		return source.Time
	}
	return source.Text
}

// col returns a column. The value null means NULL, and a type that ends in ! is NOT NULL.
func col(name, sqlType, value string) column {
	sqlType, notNull := strings.CutSuffix(sqlType, "!")
	c := column{Name: name, Type: routerTypes[sqlType], NotNull: notNull, sqlType: sqlType}
	if value != null {
		c.Value = []byte(value)
	}
	return c
}

const null = "\x00null"

// row returns an input with the standard outbox columns. The given columns replace or extend them.
func row(options string, columns ...column) routerInput {
	q := routerInput{
		Options: map[string]string{}, Key: "string", Value: "string", Header: "simple", Schema: "public", Table: "outbox", CommitTime: commitTime, Context: [][2]string{},
		Columns: []column{
			col("id", "uuid!", "406c07f3-26f0-4eea-a50c-109940064b8f"), col("aggregatetype", "varchar!", "Order"), col("aggregateid", "varchar!", "1"),
			col("type", "varchar!", "OrderCreated"), col("payload", "jsonb", `{"id": 1, "amount": 10.50}`),
		},
	}
	for o := range strings.FieldsSeq(options) {
		name, value, _ := strings.Cut(o, "=")
		q.Options[name] = value
	}
	for _, c := range columns {
		if i := slices.IndexFunc(q.Columns, func(o column) bool { return o.Name == c.Name }); i >= 0 {
			q.Columns[i] = c
		} else {
			q.Columns = append(q.Columns, c)
		}
	}
	return q
}

func (q routerInput) with(key, value, header string) routerInput {
	q.Key, q.Value, q.Header = key, value, header
	return q
}

// config returns the equivalent outboxd configuration.
func (q routerInput) config() transform.Config {
	formats := map[string]transform.Format{"json": transform.FormatConnectJSON, "json-schema": transform.FormatConnectJSONSchema, "simple": transform.FormatConnect}
	option := func(name, otherwise string) string {
		if v, ok := q.Options[name]; ok {
			return v
		}
		return otherwise
	}
	c := transform.Config{
		Columns: transform.Columns{
			ID: option("table.field.event.id", "id"), AggregateID: option("table.field.event.key", "aggregateid"), AggregateType: "aggregatetype",
			Payload: option("table.field.event.payload", "payload"), Timestamp: option("table.field.event.timestamp", ""), SchemaVersion: option("table.field.event.schema.version", ""),
		},
		Headers:          []transform.Header{{Name: "id"}},
		IgnoreMissing:    option("table.field.additional.missing", "error") == "ignore",
		Route:            transform.Route{By: option("route.by.field", "aggregatetype"), Regex: option("route.topic.regex", ""), Replacement: option("route.topic.replacement", "")},
		TombstoneOnEmpty: option("route.tombstone.on.empty.payload", "false") == "true",
		ExpandJSON:       option("table.expand.json.payload", "false") == "true",
		KeyFormat:        formats[q.Key], PayloadFormat: formats[q.Value], HeaderFormat: cmp.Or(formats[q.Header], transform.FormatConnect),
		Name: "orders", TopicPrefix: "srv", Connector: "postgres",
	}
	if len(q.Context) > 0 {
		c.Headers = []transform.Header{{Name: "debezium-context"}, {Name: "id"}}
	}
	if list := option("table.fields.additional.placement", ""); list != "" {
		for p := range strings.SplitSeq(list, ",") {
			parts := append(strings.Split(p, ":"), "")
			c.Placement = append(c.Placement, transform.Placement{Column: parts[0], Place: transform.Place(parts[1]), Alias: parts[2]})
		}
	}
	return c
}

// route passes the row through package transform.
func (q routerInput) route() (sink.Message, error) {
	r, err := transform.New(q.config())
	if err != nil {
		return sink.Message{}, err
	}
	table := &source.Table{Schema: q.Schema, Name: q.Table}
	row := source.Row{Table: table, Tx: &source.Tx{ID: "0/10", CommitAt: time.UnixMilli(q.CommitTime)}}
	for _, c := range q.Columns {
		table.Columns = append(table.Columns, source.Column{Name: c.Name, Type: c.sqlType, Kind: kindOf(c.sqlType), NotNull: c.NotNull})
		v := source.Value{State: source.Null}
		if c.Value != nil {
			v = source.Value{State: source.Present, Data: c.Value}
		}
		row.Values = append(row.Values, v)
	}
	if _, err := r.Describe(table); err != nil {
		return sink.Message{}, err
	}
	got, err := r.Route([]source.Row{row}, nil)
	if err != nil {
		return sink.Message{}, err
	}
	return got[0], nil
}

// formatRecord formats a record so that every difference is visible, including null versus empty.
func formatRecord(topic string, pinned bool, partition int32, at int64, key, value []byte, headers []header) string {
	show := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return strconv.Quote(string(b))
	}
	s := fmt.Sprintf("topic %q at %d key %s value %s", topic, at, show(key), show(value))
	if pinned {
		s += fmt.Sprintf(" partition %d", partition)
	}
	for _, h := range headers {
		s += fmt.Sprintf(" %s:%s", h.Name, show(h.Value))
	}
	return s
}

func (a routerOutput) String() string {
	if a.Error != "" {
		return "fails: " + a.Error
	}
	partition := int32(0)
	if a.Partition != nil {
		partition = *a.Partition
	}
	return formatRecord(a.Topic, a.Partition != nil, partition, a.Timestamp, a.Key, a.Value, a.Headers)
}

func formatMessage(m sink.Message, err error) string {
	if err != nil {
		if rejection, ok := errors.AsType[*sink.Refusal](err); ok {
			return "refused: " + rejection.Reason + ": " + rejection.Detail
		}
		return "refused: " + err.Error()
	}
	var headers []header
	for _, h := range m.Headers {
		headers = append(headers, header{h.Name, h.Value})
	}
	return formatRecord(m.Topic, m.Pinned, m.Partition, m.Timestamp.UnixMilli(), m.Key, m.Value, headers)
}

// Records must be equal byte for byte, except for the listed deviations, each of which must occur.
func TestRecordsMatchEventRouter(t *testing.T) {
	cases := slices.Concat(payloadCases(), keyCases(), headerCases(), envelopeCases(), timestampCases(), partitionCases(), routeCases(), expansionCases(), inferenceCases(), otherCases())
	inputs := make([]routerInput, len(cases))
	for i, c := range cases {
		inputs[i] = c.input
	}
	outputs := runRouter(t, inputs)
	same, seen := 0, map[string]int{}
	for i, c := range cases {
		theirs, ours := outputs[i].String(), formatMessage(c.input.route())
		switch _, known := deviations[c.deviation]; {
		case c.deviation == "" && theirs == ours:
			same++
		case c.deviation == "":
			t.Errorf("%s\n  Debezium %s\n  outboxd  %s", c.name, theirs, ours)
		case !known:
			t.Errorf("%s: unknown deviation %q", c.name, c.deviation)
		case theirs == ours:
			t.Errorf("%s: want deviation %q, but both produced %s", c.name, c.deviation, ours)
		case !strings.Contains(ours, c.want):
			t.Errorf("%s (%s)\n  Debezium %s\n  outboxd  %s\n  want     …%s…", c.name, c.deviation, theirs, ours, c.want)
		default:
			seen[c.deviation]++
		}
	}
	for _, d := range slices.Sorted(maps.Keys(deviations)) {
		if seen[d] == 0 {
			t.Errorf("no case produced deviation %q", d)
		}
	}
	t.Logf("%d rows: %d equal, %d covered by %d deviations", len(cases), same, len(cases)-same, len(seen))
}
