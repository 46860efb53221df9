package rejection

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// values are SQL expressions by column. An empty one leaves its column out.
type values map[string]string

// scene runs one fixCase.
type scene struct {
	*e2e.Fixture
	fixCase
	registry *srfake.Registry // nil unless the case uses one
	running  *harness.Process
	events   int    // committed so far
	listed   string // the output of `parked list` for the first rejection
}

var atMostAnHourAhead = map[string]string{"message.timestamp.after.max.ms": "3600000"}

// Schemas for the events' payload, which is {"n": 1}.
var (
	fits       = sr.Schema{Schema: `{"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]}`}
	lacksField = sr.Schema{Schema: `{"type": "record", "name": "R", "fields": [{"name": "m", "type": "int"}]}`}
	anyJSON    = sr.Schema{Schema: `{}`, Type: sr.TypeJSON}
	encrypts   = sr.Schema{
		Schema:        `{"type": "record", "name": "Secret", "fields": [{"name": "n", "type": "int"}]}`,
		SchemaRuleSet: &sr.SchemaRuleSet{DomainRules: []sr.SchemaRule{{Name: "secret", Type: "ENCRYPT", Mode: sr.SchemaRuleModeWriteRead}}},
	}
)

// registers returns a step that adds versions to a subject, which by default is the topic's.
func registers(subject string, schemas ...sr.Schema) func(*scene) {
	return func(s *scene) {
		name := subject
		if name == "" {
			name = s.Topics[0] + "-value"
		}
		for _, schema := range schemas {
			_, _, err := s.registry.RegisterSchema(name, schema)
			require.NoError(s.T, "register a schema", err)
		}
	}
}

// newScene starts a connector with dead letters, whose table allows NULL everywhere and whose topic has one partition.
func newScene(t *testing.T, c fixCase) *scene {
	t.Helper()
	v := e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}
	columns := "id bigserial PRIMARY KEY, payload text, due timestamp"
	if c.mysql {
		v.Service, columns = "mysql", "id bigint AUTO_INCREMENT PRIMARY KEY, payload longtext, due datetime"
	}
	s := &scene{Fixture: e2e.NewFixture(t, v), fixCase: c}
	s.Topics = s.Topics[:1]
	s.Exec("DROP TABLE outbox")
	s.Exec("CREATE TABLE outbox (" + columns + ", aggregate_type text, aggregate_id text, event_type text, extra text, part int)")
	if !c.mysql {
		s.Exec("ALTER TABLE outbox OWNER TO cdc")
	}

	if c.exactlyOnce {
		s.ExactlyOnce()
	}
	s.WithDeadLetter()
	s.Set("OUTBOXD_REJECT_AFTER=1s", "OUTBOXD_KAFKA_COMPRESSION=none")
	s.change(c.settings)
	if s.Env["OUTBOXD_PAYLOAD_FORMAT"] == "avro" {
		s.registry = srfake.New()
		t.Cleanup(s.registry.Close)
		s.Env["OUTBOXD_SCHEMA_REGISTRY_URL"] = s.registry.URL()
	}
	if c.noTopic {
		harness.DeleteTopicsLater(t, s.Topics[0])
	} else {
		s.CreateTopic(s.Topics[0], 1, c.topic)
	}
	if c.prepare != nil {
		c.prepare(s)
	}
	return s
}

// expand replaces the placeholders of a case's settings and values.
func (s *scene) expand(text string) string {
	return strings.NewReplacer("$TOPIC", s.Topics[0], "$TYPE", s.Types[0], "$CHECKPOINTS", s.CheckpointTopic()).Replace(text)
}

// change applies settings of the form NAME=VALUE, of which an empty one unsets its variable.
func (s *scene) change(settings []string) {
	for _, setting := range settings {
		name, value, _ := strings.Cut(s.expand(setting), "=")
		if s.Env[name] = strings.Trim(value, "'"); value == "" {
			delete(s.Env, name)
		}
	}
}

func (s *scene) restart(settings ...string) {
	s.T.Helper()
	s.running.Stop(s.T)
	s.running = s.StartActive(settings...)
}

// nextInsert returns the statement that inserts the next event of the aggregate.
func (s *scene) nextInsert(own values) string {
	s.events++
	row := values{"aggregate_type": "'$TYPE'", "aggregate_id": "'a'", "event_type": "'made'", "payload": `'{"n": 1}'`, "extra": fmt.Sprintf("'%d'", s.events)}
	maps.Copy(row, s.all)
	maps.Copy(row, own)
	var columns, expressions []string
	for column, expression := range row {
		if expression != "" {
			columns, expressions = append(columns, column), append(expressions, s.expand(expression))
		}
	}
	return fmt.Sprintf("INSERT INTO outbox (%s) VALUES (%s)", strings.Join(columns, ", "), strings.Join(expressions, ", "))
}

func (s *scene) commit(own values) {
	s.T.Helper()
	s.Exec(s.nextInsert(own))
}

// park starts the connector, and commits the rejected event and one more.
func (s *scene) park() {
	s.T.Helper()
	if s.alsoStops {
		s.running = s.StartActive("OUTBOXD_ON_REJECT=stop")
	} else {
		s.running = s.StartActive()
	}
	if s.reject != nil {
		s.reject(s)
	} else {
		s.commit(s.rejected)
	}
	if s.alsoStops {
		e2e.RequireExit(s.T, s.running, 4, "event_refused", `outbox was rejected: `+s.reason)
		e2e.PrintedFix(s.T, s.running, s.printed)
		s.running = s.StartActive()
	}
	s.commit(nil)
	s.waitParked(2)

	s.listed = s.Run(0, "parked", "list")
	e2e.RequireText(s.T, s.listed, "was rejected: "+s.reason, true)
	if s.keyless { // so no message may promise an order
		line, _ := s.running.WaitLog(s.T, "parked a rejected event", 0)
		e2e.RequireText(s.T, line.Text, "later events do not wait for it", true)
		e2e.RequireText(s.T, s.StatusOnOneLine(), "Later events do not wait for it", true)
	}
}

// waitParked waits until n events are parked, or the first of them if the others do not wait for it.
func (s *scene) waitParked(n int) {
	s.T.Helper()
	switch {
	case s.reason == "not_due":
		harness.Eventually(s.T, "the events are parked, or were due first", func() bool {
			delayed, _ := s.running.Metric("outboxd_delayed_events")
			return int(delayed) == n || len(s.waitIDs(0)) == n
		})
		n = 0 // need an operator
	case s.keyless:
		s.waitIDs(n - 1)
		n = 1
	}
	s.WaitMetric(s.running, "outboxd_parked_events", float64(n))
}

func (s *scene) applyFix() {
	s.T.Helper()
	fix := strings.Join(strings.Fields(s.listed), " ")
	match := regexp.MustCompile(s.printed).FindStringSubmatch(fix)
	if match == nil {
		s.T.Fatalf("the fix does not match %q: %s", s.printed, fix)
	}
	if s.apply != nil {
		s.apply(s)
	}
	if settings := slices.Concat(match[1:], s.set); len(settings) > 0 {
		expect.Contains(s.T, "the fix", fix, "restart outboxd")
		s.change(settings)
		s.restart()
	}
}

func (s *scene) pasteKafkaCommand() {
	s.T.Helper()
	harness.RunKafkaFix(s.T, s.listed)
}

// printedRelease returns the command with which the fix ends. Only the alternative of skipping the event follows it.
func (s *scene) printedRelease() string {
	s.T.Helper()
	lines := slices.DeleteFunc(e2e.PastedLines(s.listed), func(line string) bool { return strings.Contains(line, " --skip ") })
	require.Equal(s.T, "the fix has commands", len(lines) > 0, true)
	expect.Contains(s.T, "the last command", lines[len(lines)-1], "outboxd parked release")
	return lines[len(lines)-1]
}

func (s *scene) releaseAll() {
	s.T.Helper()
	if s.release != nil {
		s.release(s)
	} else {
		s.Paste(s.printedRelease())
	}
	expect.Equal(s.T, "entries after the release", len(s.ParkedList()), 0)
}

// releaseInVain requires the printed release to fail with these texts, and returns the last command that it prints.
func (s *scene) releaseInVain(texts ...string) string {
	s.T.Helper()
	id := strings.Trim(strings.TrimPrefix(s.printedRelease(), "outboxd parked release "), "'")
	release := s.RunProcess(4, "parked", "release", id, "--yes")
	for _, text := range texts {
		e2e.RequireText(s.T, release.Log(), text, true)
	}
	commands := s.CommandsOf(release)
	return commands[len(commands)-1]
}

// waitIDs returns the ids in the topic, once it has at least n.
func (s *scene) waitIDs(n int) (ids []string) {
	s.T.Helper()
	harness.Eventually(s.T, fmt.Sprintf("the topic has %d records", n), func() bool {
		ids = nil
		for _, r := range harness.RecordsAt(s.T, s.Level, s.Topics[0]) {
			ids = append(ids, e2e.EventID(r))
		}
		return len(ids) >= n
	})
	return ids
}

func (s *scene) requireTopic(want string) {
	s.T.Helper()
	require.Equal(s.T, "ids in the topic", strings.Join(s.waitIDs(len(strings.Fields(want))), " "), want)
}
