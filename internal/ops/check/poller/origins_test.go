package poller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

func occurred(id int) time.Time {
	return time.Date(2027, 1, 1, 9, 0, 0, 0, time.UTC).Add(time.Duration(id) * 1250 * time.Millisecond)
}

func timeColumn(sqlType, zone string) []column {
	return []column{{Column: source.Column{Name: "occurred_at", Type: sqlType, Kind: source.Time}, value: func(id int) string {
		return occurred(id).Format("2006-01-02 15:04:05.999999") + zone
	}}}
}

// stamped wraps the payload in an envelope whose member "time" is some JSON.
func stamped(format string, value func(time.Time) any) func(int, *kafkaconn.Record) {
	return func(id int, r *kafkaconn.Record) {
		r.Value = fmt.Appendf(nil, `{"time": `+format+`, "payload": %s}`, value(occurred(id)), payload(id))
	}
}

func asGo(at time.Time) any { return at.Format(time.RFC3339Nano) }

func uuidText(id int) string { return fmt.Sprintf("0190c2a4-7b1e-7c3d-9f20-5a6b7c8d%04x", id) }

func uuidColumn(name string) []column {
	return []column{{Column: source.Column{Name: name, Type: "binary(16)", Kind: source.Bytes}, value: func(id int) string {
		return "\x01\x90\xc2\xa4\x7b\x1e\x7c\x3d\x9f\x20\x5a\x6b\x7c\x8d" + string([]byte{byte(id >> 8), byte(id)})
	}}}
}

func keyed(key func(int) string) func(int, *kafkaconn.Record) {
	return func(id int, r *kafkaconn.Record) { r.Key = []byte(key(id)) }
}

func withUUID(format string) func(int) string {
	return func(id int) string { return fmt.Sprintf(format, uuidText(id)) }
}

func TestFindsTimesUUIDsAndNestedMembers(t *testing.T) {
	t.Parallel()
	const envelope = "PAYLOAD_FORMAT=connect-json COLUMN_PLACEMENT=occurred_at:envelope:time EXPAND_JSON=true"
	zoned := timeColumn("timestamptz", "+00")
	for name, c := range map[string]struct {
		team
		want string
	}{
		"a time without trailing zeros": {team{columns: zoned, record: stamped("%q", asGo)}, envelope},
		"a time in another zone": {team{columns: zoned, record: stamped("%q", func(at time.Time) any {
			return at.In(time.FixedZone("", 3600)).Format("2006-01-02T15:04:05.000Z07:00")
		})}, envelope},
		"a time in milliseconds": {team{columns: timeColumn("timestamp(3)", ""), record: stamped("%d", func(at time.Time) any { return at.UnixMilli() })}, envelope},
		"a time that is placed wrongly": {team{columns: zoned, record: stamped("%q", asGo),
			env: []string{"OUTBOXD_PAYLOAD_FORMAT=connect-json", "OUTBOXD_COLUMN_PLACEMENT=created_at:envelope:time"}}, envelope},
		"a time in a header": {team{columns: zoned, record: header("time", func(id int) string { return occurred(id).Format(time.RFC3339Nano) })},
			"COLUMN_PLACEMENT=occurred_at:header:time HEADER_FORMAT=connect"},

		"a binary UUID as the key":  {team{keyColumn: "other", columns: uuidColumn("aggregate_id"), record: keyed(uuidText)}, "COLUMN_AGGREGATE_ID=aggregate_id|uuid"},
		"a binary UUID in a header": {team{columns: uuidColumn("tenant"), record: header("tenant", uuidText)}, "COLUMN_PLACEMENT=tenant|uuid:header"},
		"a binary UUID as the id":   {team{env: []string{"OUTBOXD_COLUMN_ID=uid"}, columns: uuidColumn("uid"), record: header("id", uuidText)}, "COLUMN_ID=uid|uuid"},
		"a binary UUID in an envelope": {team{columns: uuidColumn("tenant"), record: func(id int, r *kafkaconn.Record) {
			r.Value = fmt.Appendf(nil, `{"tenant": %q, "payload": %q}`, uuidText(id), payload(id))
		}}, "PAYLOAD_FORMAT=connect-json COLUMN_PLACEMENT=tenant|uuid:envelope"},

		"a nested member as the key": {team{payload: withUUID(`{"data": {"orderId": %q}}`), record: keyed(uuidText)}, "COLUMN_AGGREGATE_ID=$.data.orderId"},
		"a member with a hyphen":     {team{payload: withUUID(`{"data": {"order-id": %q}}`), record: keyed(uuidText)}, `COLUMN_AGGREGATE_ID=$.data["order-id"]`},
		"a nested member in a header": {team{payload: withUUID(`{"meta": {"trace": %q}}`), record: header("trace", uuidText)},
			"COLUMN_PLACEMENT=payload:$.meta.trace:header:trace"},
		"a member of another column as the key": {team{record: keyed(uuidText),
			columns: []column{{Column: source.Column{Name: "meta", Type: "text"}, value: withUUID(`{"key": %q}`)}}}, "COLUMN_AGGREGATE_ID=meta:$.key"},
	} {
		c.columns = append(c.columns[:len(c.columns):len(c.columns)], sentAt("sent_at"))
		settings := printed(t, c.examine(t, false).Records...)
		expect.Equal(t, name, strings.ReplaceAll(strings.Join(settings, " "), config.Prefix, ""), c.want)
		after := c.examine(t, false, settings...).Records[0]
		expect.Contains(t, name, after.Found, "the same records")
		expect.Equal(t, name+": status", after.Status, preflight.StatusOK)
		expect.Equal(t, name+": mentions the spelling", strings.Contains(after.Found, `"time" in another way`), strings.Contains(name, "a time") && name != "a time in milliseconds")
	}
}

func TestNamesTheMemberThatDiffers(t *testing.T) {
	t.Parallel()
	byHand := []string{"OUTBOXD_PAYLOAD_FORMAT=connect-json", "OUTBOXD_EXPAND_JSON=true", "OUTBOXD_COLUMN_PLACEMENT=occurred_at:envelope:time"}
	tm := team{columns: append(timeColumn("timestamptz", "+00"), sentAt("sent_at")),
		record: stamped("%q", func(at time.Time) any { return asGo(at.Add(time.Millisecond)) })}
	r := tm.examine(t, false, byHand...).Records[0]
	expect.Contains(t, "found", r.Found, `its value differs from outboxd's in "time"`)
	expect.Lacks(t, "found", r.Found, "2027")

	// Without a zone, the column does not say which instant it is.
	tm = team{columns: append(timeColumn("timestamp", ""), sentAt("sent_at")), record: stamped("%q", asGo)}
	r = tm.examine(t, false).Records[0]
	expect.Contains(t, "fix", r.Fix.String(), `no column gives "time"`)
	expect.Equal(t, "settings", fmt.Sprint(printed(t, r)), "[]")
}

func TestAdvisesAConstantHeaderWithoutItsValue(t *testing.T) {
	t.Parallel()
	tm := team{columns: []column{sentAt("sent_at")}, record: header("source", func(int) string { return "hunter2" })}
	r := tm.examine(t, false).Records[0]
	expect.Contains(t, "fix", r.Fix.String(), "source:header=VALUE")
	expect.Lacks(t, "result", fmt.Sprint(r), "hunter2")
	expect.Contains(t, "with the constant", tm.examine(t, false, "OUTBOXD_COLUMN_PLACEMENT=source:header=hunter2").Records[0].Found, "the same records")

	tm.record = header("source", func(id int) string { return fmt.Sprint("host-", id) })
	expect.Lacks(t, "fix for a header that varies", tm.examine(t, false).Records[0].Fix.String(), "VALUE")
}
