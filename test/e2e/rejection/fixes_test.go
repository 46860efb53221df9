package rejection

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// fixCase is one printed fix for one rejection.
type fixCase struct {
	reason, name string
	usual        bool // it is no extra case
	alsoStops    bool // first see that the default policy stops, and prints the same fix

	mysql, exactlyOnce bool
	noTopic            bool
	settings           []string
	topic              map[string]string // the topic's configs
	prepare            func(*scene)      // runs before the first start
	all                values            // of every event
	rejected           values            // of the first event
	reject             func(*scene)      // commits the first event, if an insert is not enough
	keyless            bool              // the first event has no topic or no key, so that nothing waits for it

	printed string       // a regular expression for the fix. A group is a setting, which is applied.
	set     []string     // the settings that it describes in words
	apply   func(*scene) // its other steps, before any restart
	release func(*scene) // what replaces the printed release
	want    string       // the ids in the topic, if those are not all in order

	verifyExit int
}

var avro = []string{"OUTBOXD_PAYLOAD_FORMAT=avro"}

var fixCases = []fixCase{
	{
		reason: "null_key", name: "id as the key", usual: true, alsoStops: true, keyless: true,
		rejected: values{"aggregate_id": "NULL"},
		printed:  "Set OUTBOXD_ON_NULL_KEY to id", set: []string{"OUTBOXD_ON_NULL_KEY=id"},
	},
	{
		reason: "null_key", name: "no key", mysql: true, keyless: true,
		rejected: values{"aggregate_id": "NULL"},
		printed:  "or to null to publish without a key", set: []string{"OUTBOXD_ON_NULL_KEY=null"},
	},
	{
		reason: "null_payload", name: "tombstone", mysql: true, exactlyOnce: true,
		rejected: values{"payload": "NULL"},
		printed:  "Set OUTBOXD_TOMBSTONE_ON_EMPTY to true", set: []string{"OUTBOXD_TOMBSTONE_ON_EMPTY=true"},
	},
	{
		reason: "null_payload", name: "insert a repaired event and skip", usual: true,
		rejected: values{"payload": "NULL"},
		release: func(s *scene) {
			s.Exec(`UPDATE outbox SET payload = '{}' WHERE id = 1`) // which a release does not see
			skip := s.releaseInVain("as it was inserted", "insert it as a new row", "after the events that are parked behind")
			s.commit(nil)
			s.WaitMetric(s.running, "outboxd_parked_events", 4)
			s.Run(2, "parked", "release", s.Topics[0]+"/a", "--yes", "--skip", "1") // it needs a reason
			s.Paste(skip)
			line, _ := s.running.WaitLog(s.T, `"audit"`, 0)
			e2e.RequireText(s.T, line.Text, `3 events sent, event \"1\" skipped`, true)
		},
		want: "2 3 4 5",
	},
	{
		reason: "null_payload", name: "skip an event with an empty id", usual: true, mysql: true,
		settings: []string{"OUTBOXD_COLUMN_ID=extra"},
		rejected: values{"payload": "NULL", "extra": "''"},
		reject: func(s *scene) { // the first is skipped while it stops publishing, and the second in a release
			s.restart("OUTBOXD_ON_REJECT=stop")
			s.commit(s.rejected)
			e2e.RequireExit(s.T, s.running, 4, "event_refused")
			checked := e2e.PastedLines(s.Run(0, "check"))
			skip := checked[slices.IndexFunc(checked, func(line string) bool { return strings.HasPrefix(line, "outboxd skip") })]
			s.Paste(skip)
			e2e.RequireText(s.T, s.running.Log(), skip, true)
			s.running = s.StartActive()
			s.commit(s.rejected)
		},
		release: func(s *scene) { s.Paste(s.releaseInVain()) },
		want:    "3 4 5",

		verifyExit: 1, // the ledger cannot name the skipped rows, so they are unknown
	},
	{
		reason: "unroutable", name: "topic without the column", usual: true, alsoStops: true, exactlyOnce: true, keyless: true,
		rejected: values{"aggregate_type": "NULL"},
		printed:  "Set OUTBOXD_TOPIC to a template without that column", set: []string{"OUTBOXD_TOPIC=$TOPIC"},
	},
	{
		reason: "unroutable", name: "subject without the column",
		settings: append([]string{"OUTBOXD_SCHEMA_SUBJECT={column:extra}"}, avro...), prepare: registers("subject", fits),
		all: values{"extra": "'subject'"}, rejected: values{"extra": "NULL"},
		printed: "Set OUTBOXD_SCHEMA_SUBJECT to a template without that column", set: []string{"OUTBOXD_SCHEMA_SUBJECT=subject"},
	},
	{
		reason: "bad_topic", name: "classname", usual: true, alsoStops: true,
		all:     values{"aggregate_type": "'Billing::$TYPE'"},
		printed: `set (OUTBOXD_TOPIC='.*?')`,
	},
	{
		reason: "bad_topic", name: "classname, across a recovery",
		all:     values{"aggregate_type": "'Billing::$TYPE'"},
		printed: `set (OUTBOXD_TOPIC='.*?')`,
		release: func(s *scene) {
			s.Verify(0, "--wait").RequireCounts(s.T, "before the release", map[string]int{"parked": 3})
			s.running.Stop(s.T)
			s.commit(nil)
			s.LosePosition()
			s.Run(0, "recover", "--yes")
			s.running = s.StartActive()
			s.waitParked(4)
			s.Paste(s.printedRelease())
		},
		want: "1 2 3 4 5",
	},
	{
		reason: "bad_topic", name: "another template", mysql: true, exactlyOnce: true,
		all:     values{"aggregate_type": "'no topic'"},
		printed: "Change OUTBOXD_TOPIC", set: []string{"OUTBOXD_TOPIC=$TOPIC"},
	},
	{
		reason: "bad_topic", name: "not the checkpoint's",
		settings: []string{"OUTBOXD_TOPIC={column:extra}"},
		all:      values{"extra": "'$CHECKPOINTS'"},
		printed:  "so that the event has a topic of its own", set: []string{"OUTBOXD_TOPIC=$TOPIC"},
	},
	{
		reason: "absent_value", name: "another column", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_EVENT_TYPE=part"},
		all:      values{"part": "0"},
		reject: func(s *scene) {
			session, err := s.DB.SQL().Conn(s.T.Context())
			require.NoError(s.T, "connect", err)
			defer session.Close()
			for _, statement := range []string{"SET binlog_row_image = MINIMAL", s.nextInsert(values{"part": ""}), "SET binlog_row_image = FULL"} {
				_, err := session.ExecContext(s.T.Context(), statement)
				require.NoError(s.T, statement, err)
			}
		},
		printed: "select another column with OUTBOXD_COLUMN_", set: []string{"OUTBOXD_COLUMN_EVENT_TYPE=event_type"},
	},
	{
		reason: "missing_column", name: "renamed payload",
		settings: []string{"OUTBOXD_COLUMN_PAYLOAD=payload"},
		all:      values{"payload": "", "content": `'{"n": 1}'`},
		reject: func(s *scene) {
			s.Exec("ALTER TABLE outbox RENAME payload TO content")
			s.commit(nil)
		},
		printed: "OUTBOXD_COLUMN_PAYLOAD", set: []string{"OUTBOXD_COLUMN_PAYLOAD=content"},
	},
	{
		reason: "too_large", name: "both limits", usual: true, alsoStops: true, mysql: true,
		topic:    map[string]string{"max.message.bytes": "1048588"},
		rejected: values{"payload": "repeat('x', 1500000)"},
		printed:  `Raise the topic's limit.* with (OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=\w+)`, apply: (*scene).pasteKafkaCommand,
	},
	{
		reason: "too_large", name: "the topic's limit", usual: true,
		topic:    map[string]string{"max.message.bytes": "20000"},
		rejected: values{"payload": "repeat('x', 30000)"},
		printed:  "Raise the topic's max.message.bytes", apply: (*scene).pasteKafkaCommand,
	},
	{
		reason: "bad_timestamp", name: "no time",
		settings: []string{"OUTBOXD_COLUMN_TIMESTAMP=extra"},
		all:      values{"extra": "NULL"}, rejected: values{"extra": "'soon'"},
		printed: "Unset OUTBOXD_COLUMN_TIMESTAMP", set: []string{"OUTBOXD_COLUMN_TIMESTAMP="},
	},
	{
		reason: "bad_timestamp", name: "out of range", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_TIMESTAMP=due", "OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC"},
		all:      values{"due": "'2500-01-01'"},
		printed:  `Set (OUTBOXD_COLUMN_TIMESTAMP=none)`,
	},
	{
		reason: "bad_timestamp", name: "zone", usual: true, exactlyOnce: true,
		settings: []string{"OUTBOXD_COLUMN_TIMESTAMP=due", "OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC"}, topic: atMostAnHourAhead,
		all:     values{"due": "now() AT TIME ZONE 'Asia/Tokyo'"},
		printed: "set OUTBOXD_COLUMN_TIMESTAMP_ZONE", set: []string{"OUTBOXD_COLUMN_TIMESTAMP_ZONE=Asia/Tokyo"},
	},
	{
		reason: "bad_timestamp", name: "the topic's limit",
		settings: []string{"OUTBOXD_COLUMN_TIMESTAMP=due", "OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC"}, topic: atMostAnHourAhead,
		rejected: values{"due": "now() + interval '3 days'"},
		printed:  "lift the topic's limit", apply: (*scene).pasteKafkaCommand,
	},
	{
		reason: "bad_partition", name: "no number", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_PLACEMENT=part:partition"},
		rejected: values{"part": "-1"},
		printed:  "Remove the column from OUTBOXD_COLUMN_PLACEMENT", set: []string{"OUTBOXD_COLUMN_PLACEMENT="},
	},
	{
		reason: "bad_partition", name: "remove the placement",
		settings: []string{"OUTBOXD_COLUMN_PLACEMENT=part:partition"},
		all:      values{"part": "1"},
		printed:  "remove the partition from OUTBOXD_COLUMN_PLACEMENT", set: []string{"OUTBOXD_COLUMN_PLACEMENT="},
	},
	{
		reason: "bad_partition", name: "add partitions", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_PLACEMENT=part:partition"},
		all:      values{"part": "1"},
		printed:  "Add partitions to the topic",
		apply: func(s *scene) {
			s.Paste(fmt.Sprintf("kafka-topics.sh --bootstrap-server %s --alter --topic %s --partitions 2", harness.Brokers(s.T)[0], s.Topics[0]))
		},
	},
	{
		reason: "bad_headers", name: "none", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_HEADERS=extra"},
		all:      values{"extra": "'{}'"}, rejected: values{"extra": "'7'"},
		printed: `set (OUTBOXD_COLUMN_HEADERS=none)`,
	},
	{
		reason: "bad_value", name: "field of the payload", mysql: true,
		settings: []string{"OUTBOXD_COLUMN_PAYLOAD=payload|base64"},
		all:      values{"payload": "'e30='"}, rejected: values{"payload": "'{}'"},
		printed: "Correct the variable or preset that names this field", set: []string{"OUTBOXD_COLUMN_PAYLOAD=payload"},
	},
	{
		reason: "bad_value", name: "field of the key", keyless: true,
		settings: []string{"OUTBOXD_COLUMN_AGGREGATE_ID=aggregate_id|base64"},
		all:      values{"aggregate_id": "'YQ=='"}, rejected: values{"aggregate_id": "'a!'"},
		printed: "Correct the variable or preset that names this field", set: []string{"OUTBOXD_COLUMN_AGGREGATE_ID=aggregate_id"},

		verifyExit: 1, // the event 2 was published with the earlier key
	},
	{
		reason: "bad_value", name: "payload format",
		settings: []string{"OUTBOXD_PAYLOAD_FORMAT=connect-json", "OUTBOXD_COLUMN_PLACEMENT=due:envelope"},
		rejected: values{"due": "'infinity'"},
		printed:  "Set OUTBOXD_PAYLOAD_FORMAT to another format", set: []string{"OUTBOXD_PAYLOAD_FORMAT=envelope"},
	},
	{
		reason: "bad_value", name: "key format", keyless: true,
		settings: []string{"OUTBOXD_KEY_FORMAT=connect-json", "OUTBOXD_COLUMN_AGGREGATE_ID=due"},
		all:      values{"due": "'2020-01-01'"}, rejected: values{"due": "'infinity'"},
		printed: "Set OUTBOXD_KEY_FORMAT to another format", set: []string{"OUTBOXD_KEY_FORMAT=raw"},

		verifyExit: 1, // the event 2 was published with the earlier key
	},
	{
		reason: "not_due", name: "wait", mysql: true, exactlyOnce: true,
		settings: []string{"OUTBOXD_PRESET=symfony", "OUTBOXD_COLUMN_AGGREGATE_ID=aggregate_id", "OUTBOXD_TOPIC=$TOPIC"},
		prepare: func(s *scene) {
			s.Exec("ALTER TABLE outbox RENAME COLUMN payload TO body, RENAME COLUMN due TO available_at, ADD created_at datetime DEFAULT (now()), ADD headers text, ADD queue_name text")
		},
		all:      values{"payload": "", "body": "'{}'", "available_at": "now()"},
		rejected: values{"available_at": "now() + INTERVAL 20 SECOND"},
		printed:  "released automatically once it is due",
		apply:    func(s *scene) { s.restart() },
		release:  func(s *scene) { s.waitIDs(3); s.WaitMetric(s.running, "outboxd_delayed_events", 0) },
	},
	{
		reason: "schema_mismatch", name: "register a version", usual: true, mysql: true,
		settings: avro, prepare: registers("", lacksField),
		printed: "Register a version of the subject that accepts the payload", apply: registers("", fits),
	},
	{
		reason: "schema_mismatch", name: "pin another version",
		settings: append([]string{"OUTBOXD_SCHEMA_VERSION=1"}, avro...), prepare: registers("", lacksField, fits),
		printed: "Set OUTBOXD_SCHEMA_VERSION to a version that accepts the payload", set: []string{"OUTBOXD_SCHEMA_VERSION=2"},
	},
	{
		reason: "unknown_subject", name: "register it", exactlyOnce: true,
		settings: avro,
		printed:  "Register the schema", apply: registers("", fits),
	},
	{
		reason: "unknown_subject", name: "correct the subject", mysql: true,
		settings: avro, prepare: registers("subject", fits),
		printed: "correct OUTBOXD_SCHEMA_SUBJECT", set: []string{"OUTBOXD_SCHEMA_SUBJECT=subject"},
	},
	{
		reason: "unknown_subject", name: "correct the version",
		settings: append([]string{"OUTBOXD_SCHEMA_VERSION=2"}, avro...), prepare: registers("", fits),
		printed: "correct OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION", set: []string{"OUTBOXD_SCHEMA_VERSION=1"},
	},
	{
		reason: "bad_schema", name: "the schema's format", mysql: true,
		settings: avro, prepare: registers("", anyJSON),
		printed: "Set OUTBOXD_PAYLOAD_FORMAT to json-schema", set: []string{"OUTBOXD_PAYLOAD_FORMAT=json-schema"},
	},
	{
		reason: "bad_schema", name: "another subject",
		settings: avro, prepare: func(s *scene) { registers("", anyJSON)(s); registers("subject", fits)(s) },
		printed: "select another subject with OUTBOXD_SCHEMA_SUBJECT", set: []string{"OUTBOXD_SCHEMA_SUBJECT=subject"},
	},
	{
		reason: "bad_schema", name: "register a valid one", mysql: true,
		settings: avro, prepare: registers("", sr.Schema{Schema: `{"type": "unknown"}`}),
		printed: "Register a valid Avro or JSON schema", apply: registers("", fits),
	},
	{
		reason: "bad_schema", name: "select a valid one",
		settings: avro, prepare: registers("", fits, sr.Schema{Schema: `{"type": "unknown"}`}),
		printed: "select another with OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION", set: []string{"OUTBOXD_SCHEMA_VERSION=1"},
	},
	{
		reason: "bad_schema", name: "no rule",
		settings: avro, prepare: registers("", encrypts),
		printed: "register a version without the rule", apply: registers("", fits),
	},
	{
		reason: "bad_schema", name: "raw", mysql: true,
		settings: avro, prepare: registers("", encrypts),
		printed: `set (OUTBOXD_PAYLOAD_FORMAT=raw)`, set: []string{"OUTBOXD_SCHEMA_REGISTRY_URL="},
	},
	{
		reason: "unknown_topic", name: "create it", mysql: true, noTopic: true,
		printed: "create it with", apply: (*scene).pasteKafkaCommand,
	},
	{
		reason: "unknown_topic", name: "let outboxd create it", noTopic: true,
		printed: `restart outboxd with (OUTBOXD_KAFKA_CREATE_TOPICS=true)`,
	},
	{
		reason: "invalid_record", name: "id as the key", usual: true, alsoStops: true, exactlyOnce: true, keyless: true,
		settings: []string{"OUTBOXD_ON_NULL_KEY=null"}, topic: map[string]string{"cleanup.policy": "compact"},
		rejected: values{"aggregate_id": "NULL"},
		printed:  `Set (OUTBOXD_ON_NULL_KEY=id)`,
	},
}

// reasonsWithoutCase are the reasons that these servers cannot give.
var reasonsWithoutCase = []string{
	"not_authorized",   // needs the secured broker; TestDeniedTopicIsParked applies its fix
	"policy_violation", // Apache Kafka has no policy for records
	"shape_mismatch",   // is a bug, and has no fix
}

// Each case parks the event 1, with 2 behind it. It then applies the fix, commits 3, releases the entry as printed, and
// commits 4.
func TestEveryPrintedFixOfARejectionWorks(t *testing.T) {
	t.Parallel()
	for _, reason := range documentedReasons(t) {
		hasCase := slices.ContainsFunc(fixCases, func(c fixCase) bool { return c.reason == reason })
		if !hasCase && !slices.Contains(reasonsWithoutCase, reason) {
			t.Errorf("no case applies the fix of %s", reason)
		}
	}
	for _, c := range fixCases {
		if !harness.SelectsCase(c.usual) {
			continue
		}
		t.Run(c.reason+"/"+c.name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, c)
			s.park()
			s.applyFix()
			s.commit(nil)
			s.waitParked(3)
			s.releaseAll()
			s.commit(nil)
			if c.keyless {
				s.requireTopic("2 3 1 4")
			} else {
				s.requireTopic(cmp.Or(c.want, "1 2 3 4"))
			}
			s.Verify(c.verifyExit, "--wait")
			s.running.Stop(t)
		})
	}
}

// documentedReasons returns the reasons in the reference, which has every one that the code declares.
func documentedReasons(t *testing.T) (reasons []string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(e2e.Root, "docs/reference/errors.md"))
	require.NoError(t, "read the reference", err)
	_, table, _ := strings.Cut(string(page), "#### Rejection reasons\n")
	table, _, _ = strings.Cut(table, "\n#")
	for _, cell := range regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(table, -1) {
		reasons = append(reasons, strings.Split(cell[1], "`, `")...)
	}
	require.Equal(t, "the reference has too_large", slices.Contains(reasons, "too_large"), true)
	return reasons
}
