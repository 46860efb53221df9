package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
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
