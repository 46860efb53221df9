package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// payloadTables lists, per server, a table with a JSON payload, one with a text payload, and one whose empty payloads
// are tombstones.
var payloadTables = map[string][]string{
	"postgres": {"objects jsonb", "words text", "blanks text"},
	"mysql":    {"objects JSON", "words LONGTEXT", "blanks LONGTEXT"},
}

// A JSON payload reaches consumers as an object, not as a quoted string. SQL NULL, the empty string and JSON null stay
// distinct, and only unpublished events cause warnings.
func TestPayloadsArePublishedVerbatim(t *testing.T) {
	t.Parallel()
	const object = `{"id": 1, "amount": 10.50}`
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(server))
			prefix := harness.Unique("payloads-") + "."
			want := map[string]string{ // keyed by topic and ID; no other event may be published
				"objects 1": object, "objects 2": "null",
				"words 1": object, "words 2": "null", "words 3": "",
				"blanks 1": object, "blanks 2": "null", "blanks 3": "a tombstone", "blanks 4": "a tombstone",
			}
			f.topics = nil
			for _, table := range payloadTables[server] {
				name, kind, _ := strings.Cut(table, " ")
				f.exec("CREATE TABLE " + name + " (id INT PRIMARY KEY, aggregate_id INT NOT NULL, payload " + kind + ")")
				if f.isPostgres() {
					f.exec("ALTER TABLE " + name + " OWNER TO cdc")
				}
				f.topics = append(f.topics, prefix+name)
			}
			f.env["OUTBOXD_TABLES"] = "objects=objects,words=words,blanks=blanks"
			f.env["OUTBOXD_TABLE_BLANKS_TOMBSTONE_ON_EMPTY"] = "true"
			f.env["OUTBOXD_TOPIC"], f.env["OUTBOXD_ON_REJECT"] = prefix+"{table}", "skip"
			f.withTopics()
			p := f.startActive()
			for _, topic := range f.topics {
				table := strings.TrimPrefix(topic, prefix)
				f.exec("INSERT INTO " + table + " VALUES (1, 7, '" + object + "'), (2, 7, 'null'), (4, 7, NULL)")
				if table != "objects" {
					f.exec("INSERT INTO " + table + " VALUES (3, 7, '')")
				}
			}
			f.tail.WaitRecords(t, len(want))
			p.Stop(t)
			for _, r := range harness.Records(t, f.topics...) {
				key := strings.TrimPrefix(r.Topic, prefix) + " " + eventID(r)
				got := string(r.Value)
				if r.Value == nil {
					got = "a tombstone"
				}
				var parsed map[string]any
				if strings.HasSuffix(key, " 1") && (json.Unmarshal(r.Value, &parsed) != nil || parsed["id"] != 1.0) {
					t.Errorf("%s is not the expected JSON object: %s", key, got)
				}
				if server == "mysql" && key == "objects 1" {
					got = strings.Replace(got, "10.5}", "10.50}", 1) // as the server prints it
				}
				if expected, ok := want[key]; !ok || got != expected {
					t.Errorf("%s is %q, want %q (%v)", key, got, expected, ok)
				}
				delete(want, key)
			}
			if len(want) > 0 {
				t.Errorf("not published: %v", want)
			}
			warned := 0
			for _, l := range p.Lines() {
				if l.Level == "warn" && l.Fields["id"] != nil {
					warned++
				}
			}
			if warned != 2 { // NULL in objects and words
				t.Errorf("%d warnings about events, want 2", warned)
			}
		})
	}
}

func TestPostgresLargeObjectPayloadIsRejected(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"oid", "lo"} {
		f := newFixture(t, on("postgres")).withTopics()
		f.commit(1)
		f.exec("CREATE DOMAIN lo AS oid")
		f.exec("ALTER TABLE outbox ALTER payload TYPE " + kind + " USING lo_from_bytea(0, 'content')")
		f.env["OUTBOXD_START"] = "snapshot"
		for _, command := range []string{"check", "verify"} {
			if p := f.runProcess(2, command); !strings.Contains(p.Stdout()+p.Log(), "large object") {
				t.Errorf("%s: %s%s", command, p.Stdout(), p.Log())
			}
		}
		p := f.start()
		requireExit(t, p, 2, "table_unusable", "large object")
		f.exec(printedFix(t, p, `ALTER [^;]+`))
		p = f.startActive()
		f.tail.WaitEvents(t, 1)
		p.Stop(t)
		if got := harness.Records(t, f.topics...)[0].Value; string(got) != "content" {
			t.Errorf("value %q", got)
		}
	}
}

// A 50 MB payload is delivered intact when the topic's and the connector's limits allow it.
func TestDeliversLargePayloads(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		f.exec("DROP TABLE outbox")
		f.exec("CREATE TABLE outbox (id bigint, aggregate_type text, aggregate_id text, event_type text, payload bytea)")
		f.exec("ALTER TABLE outbox OWNER TO cdc")
		f.topics = f.topics[:1]
		const size = 50 << 20
		harness.DeleteTopicsLater(t, f.topics...)
		harness.CreateTopic(t, f.topics[0], 1, map[string]string{"max.message.bytes": fmt.Sprint(size + 1<<20)})
		p := f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=51MiB")
		const random = "(SELECT string_agg(sha512((g * i)::text::bytea), '' ORDER BY g) FROM generate_series(1, %d) g)"
		f.exec(fmt.Sprintf(`INSERT INTO outbox SELECT i, '%s', 'a', 'large', `+random+` FROM generate_series(1, %d) i`, f.types[0], size/64, harness.Repetitions(1, 5)))
		f.exec(fmt.Sprintf(`INSERT INTO outbox VALUES (100, '%s', 'a', 'small', '\x00')`, f.types[0]))
		harness.Eventually(t, "all events are delivered", func() bool {
			delivered, _ := p.Metric("outboxd_events_delivered_total")
			return delivered == float64(harness.Repetitions(1, 5)+1)
		})
		p.Stop(t)
		for _, r := range harness.Records(t, f.topics...) {
			var id string
			for _, h := range r.Headers {
				if h.Name == "id" {
					id = string(h.Value)
				}
			}
			var same bool
			if err := f.db.SQL().QueryRow("SELECT sha256(payload) = sha256($1) FROM outbox WHERE id = $2::bigint", r.Value, id).Scan(&same); err != nil {
				t.Fatal(err)
			}
			if !same {
				t.Errorf("event %s: the record's %d bytes differ from the row", id, len(r.Value))
			}
		}
	})
}
