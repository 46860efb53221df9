package pgoutput

import (
	"encoding/binary"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

func logical(flags byte, prefix, content string) []byte {
	m := append([]byte{'M', flags}, make([]byte, 8)...)
	m = append(append(m, prefix...), 0)
	return append(binary.BigEndian.AppendUint32(m, uint32(len(content))), content...)
}

func messageDecoder() (*Decoder, *observer.ObservedLogs) {
	core, logs := observer.New(zap.WarnLevel)
	d := NewDecoder(Config{MessagePrefix: "events", Logger: zap.New(core)})
	d.tx = &source.Tx{ID: "0/1"}
	return d, logs
}

// printRow formats a row as name=value pairs, with "json:" before JSON and "-" for NULL.
func printRow(r source.Row) string {
	var parts []string
	for i, c := range r.Table.Columns {
		v := "-"
		if r.Values[i].State == source.Present {
			v = string(r.Values[i].Data)
		}
		if c.Kind == source.JSON {
			v = "json:" + v
		}
		parts = append(parts, c.Name+"="+v)
	}
	return strings.Join(parts, " ")
}

func TestLogicalMessageBecomesRow(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		`{"id":"1","aggregate_id":7,"aggregate_type":"order","event_type":"paid","payload":{"b": 1.10, "a":[1e20,"}"]}}`:            `id=1 aggregate_id=json:7 aggregate_type=order event_type=paid payload=json:{"b": 1.10, "a":[1e20,"}"]}`,
		" {\n\"event_id\" : \"\\u00e4\\n\" , \"aggregateid\":\"a\", \"aggregatetype\":\"x\",\"type\":null,\"payload\":\"text\"\t} ": "event_id=ä\n aggregateid=a aggregatetype=x type=json:- payload=text",
		`{"ID":"1","AggregateID":"a","type":"t","aggregate_type":"x","Payload":1}`:                                                  "ID=1 AggregateID=a type=t aggregate_type=x Payload=json:1",
		`{"id":"\ud800","payload":{"a":1,"a":"\udc00"}}`:                                                                            "id=\uFFFD" + ` payload=json:{"a":1,"a":"\udc00"} aggregate_id=- aggregate_type=- event_type=-`,
		`{}`: "id=- aggregate_id=- aggregate_type=- event_type=- payload=json:-",
		`{"payload":[],"id":true,"tenant":"t-1","headers":{"a":"b"}}`: "payload=json:[] id=json:true tenant=t-1 headers=json:{\"a\":\"b\"} aggregate_id=- aggregate_type=- event_type=-",
		`{"id":"\"","payload":"a\\\\"}`:                               `id=" payload=a\\ aggregate_id=- aggregate_type=- event_type=-`,
	} {
		d, _ := messageDecoder()
		if err := d.Decode(logical(1, "events", content), false); err != nil {
			t.Errorf("%s: %v", content, err)
			continue
		}
		if got := printRow(d.batch.rows[0]); got != want {
			t.Errorf("%s:\n got %s\nwant %s", content, got, want)
		}
		if d.batch.rows[0].Table.Name != "events" || d.batch.rows[0].Tx != d.tx {
			t.Errorf("row %+v", d.batch.rows[0])
		}
	}
}

func TestInvalidLogicalMessagesAreRejected(t *testing.T) {
	t.Parallel()
	for _, content := range []string{``, `1`, `[]`, `"{}"`, `{"id":1`, `{"id":1}x`, `{"id":1,"id":2}`, "{\"id\":\"\xff\"}", `null`} {
		d, _ := messageDecoder()
		err := d.Decode(logical(1, "events", content), false)
		if f := fault.As(err); f == nil || f.Code != fault.CodeEventRefused || f.Exit != fault.ExitRefused || len(d.batch.rows) > 0 {
			t.Errorf("%q: %v", content, err)
		} else if content != "" && len(content) > 4 && strings.Contains(err.Error(), content) {
			t.Errorf("the error contains the message: %v", err)
		}
	}
	d, _ := messageDecoder()
	for n := range len(logical(1, "events", "{}")) - 1 {
		if err := d.Decode(logical(1, "events", "{}")[:n+1], false); err == nil {
			t.Errorf("truncated after %d bytes: no error", n+1)
		}
	}
}

// A syntax error is the reason even if the decoder meets another problem first.
func TestRejectedLogicalMessageHasReason(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		`[1]`:                     "is not a JSON object",
		`[1`:                      "is not JSON",
		`{"a":1,"\u0061":2}`:      "has a duplicate member",
		`{"\ud800":1,"\udc00":2}`: "has a duplicate member",
		`{"a":1,"a":2,}`:          "is not JSON",
		`{"a":1}}`:                "is not JSON",
		"{\"a\":\"\xff":           "is not UTF-8",
	} {
		d, _ := messageDecoder()
		if _, err := d.messages.parse([]byte(content)); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %q", content, err, want)
		}
	}
}

func TestForeignAndNonTransactionalMessagesAreSkipped(t *testing.T) {
	t.Parallel()
	d, logs := messageDecoder()
	for _, m := range [][]byte{logical(1, "other", "x"), logical(0, "other", "{}"), logical(0, "events", "{}"), logical(0, "events", "{}")} {
		if err := d.Decode(m, false); err != nil {
			t.Error(err)
		}
	}
	if len(d.batch.rows) > 0 {
		t.Errorf("%d rows", len(d.batch.rows))
	}
	if n := logs.FilterMessageSnippet("not transactional").Len(); n != 1 {
		t.Errorf("warned %d times, want 1", n)
	}
	d.messages = nil
	if err := d.Decode(logical(1, "events", "{}"), false); err != nil || len(d.batch.rows) > 0 {
		t.Errorf("without a prefix: %v", err)
	}
}

func TestLogicalMessagesShareTables(t *testing.T) {
	d, _ := messageDecoder()
	const content = `{"id":"1","aggregate_id":"7","aggregate_type":"order","event_type":"paid","payload":{"n":1}}`
	for range 2 {
		if err := d.Decode(logical(1, "events", content), false); err != nil {
			t.Fatal(err)
		}
	}
	if d.batch.rows[0].Table != d.batch.rows[1].Table || d.batch.rows[1].Index != 1 {
		t.Error("messages with the same members do not share a table")
	}
	for i := range 10 * maxMessageTables {
		if err := d.Decode(logical(1, "events", `{"m`+strings.Repeat("x", i)+`":1}`), false); err != nil {
			t.Fatal(err)
		}
	}
	if len(d.messages.tables) > maxMessageTables {
		t.Errorf("%d tables are cached", len(d.messages.tables))
	}
	b := []byte(content)
	if n := testing.AllocsPerRun(100, func() { _, _ = d.messages.parse(b) }); n > 1 {
		t.Errorf("%v allocations for a message", n)
	}
}

func FuzzMessage(f *testing.F) {
	for _, s := range []string{`{}`, `{"a":1}`, `{"a":"\\","b":[{}]}`, `[`, `{"a" : null , "b":-1e5}`} {
		f.Add(s)
	}
	f.Fuzz(func(_ *testing.T, content string) {
		d, _ := messageDecoder()
		_ = d.Decode(logical(1, "events", content), false)
	})
}

// A large message arrives in an owned buffer, which its row takes over.
func TestLargeMessageIsNotCopied(t *testing.T) {
	t.Parallel()
	d, _ := messageDecoder()
	m := logical(1, "events", `{"payload":1}`)
	if err := d.Decode(m, true); err != nil {
		t.Fatal(err)
	}
	if payload := d.batch.rows[0].Values[0].Data; &payload[0] != &m[len(m)-2] {
		t.Errorf("the payload was copied")
	}
}
