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
func TestPayloadsAsTheyAre(t *testing.T) {
	t.Parallel()
	const object = `{"id": 1, "amount": 10.50}`
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, on(server))
			prefix := harness.Unique("payloads-") + "."
			want := map[string]string{ // keyed by topic and ID; no other event may be published
				"objects 1": object, "objects 2": "null",
				"words 1": object, "words 2": "null", "words 3": "",
				"blanks 1": object, "blanks 2": "null", "blanks 3": "a tombstone", "blanks 4": "a tombstone",
			}
			s.topics = nil
			for _, table := range payloadTables[server] {
				name, kind, _ := strings.Cut(table, " ")
				s.exec("CREATE TABLE " + name + " (id INT PRIMARY KEY, aggregate_id INT NOT NULL, payload " + kind + ")")
				if s.isPostgres() {
					s.exec("ALTER TABLE " + name + " OWNER TO cdc")
				}
				s.topics = append(s.topics, prefix+name)
			}
			s.env["OUTBOXD_TABLES"] = "objects=objects,words=words,blanks=blanks"
			s.env["OUTBOXD_TABLE_BLANKS_TOMBSTONE_ON_EMPTY"] = "true"
			s.env["OUTBOXD_TOPIC"], s.env["OUTBOXD_ON_REJECT"] = prefix+"{table}", "skip"
			s.withTopics()
			p := s.startActive()
			for _, topic := range s.topics {
				table := strings.TrimPrefix(topic, prefix)
				s.exec("INSERT INTO " + table + " VALUES (1, 7, '" + object + "'), (2, 7, 'null'), (4, 7, NULL)")
				if table != "objects" {
					s.exec("INSERT INTO " + table + " VALUES (3, 7, '')")
				}
			}
			s.tail.WaitRecords(t, len(want))
			p.Stop(t)
			for _, r := range harness.Records(t, s.topics...) {
				at := strings.TrimPrefix(r.Topic, prefix) + " " + idOf(r)
				got := string(r.Value)
				if r.Value == nil {
					got = "a tombstone"
				}
				var parsed map[string]any
				if strings.HasSuffix(at, " 1") && (json.Unmarshal(r.Value, &parsed) != nil || parsed["id"] != 1.0) {
					t.Errorf("%s is not the expected JSON object: %s", at, got)
				}
				if server == "mysql" && at == "objects 1" {
					got = strings.Replace(got, "10.5}", "10.50}", 1) // as the server prints it
				}
				if expected, ok := want[at]; !ok || got != expected {
					t.Errorf("%s is %q, want %q (%v)", at, got, expected, ok)
				}
				delete(want, at)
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
