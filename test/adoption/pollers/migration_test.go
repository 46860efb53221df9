package pollers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	markSetting   = "OUTBOXD_MARK_DELIVERED"
	keySetting    = "OUTBOXD_COLUMN_AGGREGATE_ID"
	anyOrder      = "If the events need no order, set " + keySetting
	equalityClaim = "consumers would get the same records as from the poller"
)

// printedSetting matches a setting on a line of its own, and the advice about the Kafka client.
var printedSetting = regexp.MustCompile(`(?m)^ +(OUTBOXD_\w+)=(.+)$|[Ss]et (OUTBOXD_KAFKA_\w+)=(\w+)`)

var advisedKey = regexp.MustCompile(keySetting + `=\S+`)

// printedIndex matches the statement of a failure that asks for an index.
var printedIndex = regexp.MustCompile(`(?m)^FAIL .*\n +fix: Run:\n +(CREATE INDEX .+)`)

// clearedColumn matches the advice about a column that the poller may clear.
var clearedColumn = regexp.MustCompile(`Only unsent rows have a value in (\w+)`)

// shownDifference matches the list of differences between the records.
var shownDifference = regexp.MustCompile(`would differ from the poller's: (.+)`)

// outcome is the least that check must achieve for a poller. Whatever else it prints must be right too.
type outcome struct {
	marks   bool     // it prints how to mark a row
	differs []string // the parts of the record for which it may only show a difference: key, partition, value or headers
}

// settings are the lines of an env file. Their values are quoted as check has printed them.
type settings map[string]string

func (s settings) start(t *testing.T, command string) *harness.Process {
	t.Helper()
	var text strings.Builder
	for name, value := range s {
		text.WriteString(name + "=" + value + "\n")
	}
	file := filepath.Join(t.TempDir(), "outboxd.env")
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return harness.Start(t, harness.Command{Args: []string{command, "--env-file", file}})
}

// migrate switches from the poller to outboxd, with the settings that check prints.
func (p poller) migrate(t *testing.T) {
	s := newSite(t, p)
	env := settings{
		"OUTBOXD_SOURCE_URL":    s.db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "kafka:" + harness.NewCheckpointTopic(t),
		"OUTBOXD_TABLES":        p.table,
		"OUTBOXD_TOPIC":         s.topics[0],
	}
	if p.topicColumn != "" {
		env["OUTBOXD_TOPIC"] = "{column:" + p.topicColumn + "}"
	}
	maps.Copy(env, p.asked)

	report, ready := s.followCheck(t, env)
	if slices.Contains(p.want.differs, "key") { // no setting keeps the key, so the user must choose another
		if ready || !strings.Contains(report, keySetting+"=none") {
			t.Errorf("check does not ask for %s", keySetting)
		}
		env[keySetting] = "none"
		report, ready = s.followCheck(t, env)
	}
	if p.want.marks && env[markSetting] == "" {
		t.Errorf("check does not print %s", markSetting)
	}
	if !ready && env[markSetting] != "" { // go on without marking, to judge the other settings
		t.Errorf("check refuses the settings that it has printed, with %s=%s", markSetting, env[markSetting])
		delete(env, markSetting)
		report, _ = check(t, env)
	}
	if env["OUTBOXD_SNAPSHOT_WHERE"] == "" {
		env["OUTBOXD_SNAPSHOT_WHERE"] = p.selection // the user writes it
	}
	env["OUTBOXD_START"] = "snapshot"

	unsent, records := s.takeOver(t, env)
	s.requireEachOnce(t, unsent, records)
	if env[markSetting] != "" {
		if left := s.rows(t, p.selection); len(left) > 0 {
			t.Errorf("after %s=%s, the poller would send these again: %v", markSetting, env[markSetting], slices.Sorted(maps.Keys(left)))
		}
	}
	s.judgeComparison(t, report, unsent, records)
}

func check(t *testing.T, env settings) (report string, ready bool) {
	t.Helper()
	p := env.start(t, "check")
	code := p.Wait(t)
	t.Logf("check exited with code %d:\n%s", code, p.Stdout())
	return p.Stdout(), code == 0
}

// followCheck adds the settings that check prints to env, and creates the index that it demands, until it asks for
// nothing new. It returns the last result.
func (s *site) followCheck(t *testing.T, env settings) (report string, ready bool) {
	t.Helper()
	for range 5 {
		before := maps.Clone(env)
		report, ready = check(t, env)
		if keys := slices.Compact(advisedKey.FindAllString(strings.ReplaceAll(report, anyOrder, ""), -1)); len(keys) > 1 {
			t.Errorf("check advises two keys: %v", keys)
		}
		for _, m := range printedSetting.FindAllStringSubmatch(report, -1) {
			configtest.Pasted(t, m[0], "OUTBOXD_START=snapshot")
			env[m[1]+m[3]] = m[2] + m[4]
		}
		if m := clearedColumn.FindStringSubmatch(report); m != nil && strings.Contains(s.selection, m[1]) {
			mark := env[markSetting]
			env[markSetting] = mark[:len(mark)-1] + ", " + m[1] + " = NULL" + mark[len(mark)-1:] // within the quotes
		}
		if index := printedIndex.FindStringSubmatch(report); index != nil {
			s.exec(t, index[1])
		} else if maps.Equal(env, before) {
			return report, ready
		}
	}
	t.Fatal("check keeps printing other settings")
	return "", false
}

// takeOver runs outboxd while the application commits more events. It returns the rows that the poller has not sent,
// and the records that outboxd has published.
func (s *site) takeOver(t *testing.T, env settings) (unsent map[string]row, records []checker.Record) {
	t.Helper()
	unsent = s.rows(t, "true")
	maps.DeleteFunc(unsent, func(tag string, _ row) bool { return s.sent[tag] })
	tail := harness.NewTail(t, s.topics...)
	outboxd := env.start(t, "run")
	outboxd.WaitActive(t)
	events := s.commit(t, history, later, time.Millisecond)
	rows := s.rows(t, "true")
	for _, e := range events {
		unsent[e.tag()] = rows[e.tag()]
	}

	tail.WaitRecords(t, len(s.sent)+len(unsent))
	if env[markSetting] != "" {
		harness.Eventually(t, "outboxd has updated each row that the poller selects", func() bool {
			for tag, r := range s.rows(t, s.selection) {
				if maps.Equal(r, unsent[tag]) {
					return false
				}
			}
			return true
		})
	}
	outboxd.Stop(t)

	seen := map[string]bool{}
	for _, r := range harness.Records(t, s.topics...) {
		tag := string(tags.Find(r.Value))
		if seen[tag] || !s.sent[tag] { // the first record of a sent row is the poller's
			records = append(records, r)
		}
		seen[tag] = true
	}
	return unsent, records
}

// requireEachOnce requires one record for each unsent row, and no others.
func (s *site) requireEachOnce(t *testing.T, unsent map[string]row, records []checker.Record) {
	t.Helper()
	missing := maps.Clone(unsent)
	var repeated []string
	for _, r := range records {
		tag := string(tags.Find(r.Value))
		if missing[tag] == nil {
			repeated = append(repeated, tag)
		}
		delete(missing, tag)
	}
	if len(missing) > 0 {
		t.Errorf("these events are lost: %v", slices.Sorted(maps.Keys(missing)))
	}
	if len(repeated) > 0 {
		t.Errorf("these events are published again: %v", repeated)
	}
}

// judgeComparison compares outboxd's records with those that the poller would have sent, and that with check's report.
func (s *site) judgeComparison(t *testing.T, report string, unsent map[string]row, records []checker.Record) {
	t.Helper()
	differing := map[string][]checker.Record{} // by part
	for _, r := range records {
		if original := unsent[string(tags.Find(r.Value))]; original != nil {
			for _, part := range s.differences(report, original, r) {
				differing[part] = append(differing[part], r)
			}
		}
	}
	claimsEqual := strings.Contains(report, equalityClaim)
	for part, found := range differing {
		got := found[0]
		want := s.record(unsent[string(tags.Find(got.Value))], got.Timestamp)
		partition, _ := s.partitionOf(want)
		t.Logf("%d of %d records differ in their %s, such as\noutboxd: key %q, partition %d, headers %q, value %s\npoller:  key %q, partition %d, headers %q, value %s",
			len(found), len(records), part, got.Key, got.Partition, got.Headers, got.Value, want.key, partition, want.headers, want.value)
		switch {
		case claimsEqual:
			t.Errorf("check says that the records are the same, but they differ in their %s", part)
		case !slices.Contains(s.want.differs, part):
			t.Errorf("with the printed settings, the records differ in their %s", part)
		}
	}
	if len(differing) == 0 && !claimsEqual {
		t.Error("the records are the same, but check does not say so")
	}
	if claimsEqual {
		return
	}
	if differing["key"] != nil {
		delete(differing, "partition") // it follows from the key
	}
	shown := shownDifference.FindString(report)
	for part, words := range map[string]string{"key": "its key", "partition": "partition", "value": "its value", "headers": "headers"} {
		if named, differs := strings.Contains(shown, words), differing[part] != nil; named != differs {
			t.Errorf("%d records differ in their %s, but check shows %q", len(differing[part]), part, shown)
		}
	}
}

// differences returns the parts in which outboxd's record of a row is not the poller's. It may also have outboxd's
// own headers, an empty one that the report mentions, and any key if the poller's has none.
func (s *site) differences(report string, r row, got checker.Record) (parts []string) {
	want := s.record(r, got.Timestamp)
	if s.topicColumn != "" && got.Topic != r[s.topicColumn] {
		parts = append(parts, "topic")
	}
	if want.key != nil && !bytes.Equal(got.Key, want.key) {
		parts = append(parts, "key")
	}
	if partition, ok := s.partitionOf(want); ok && got.Partition != partition {
		parts = append(parts, "partition")
	}
	if !reflect.DeepEqual(asData(got.Value), asData([]byte(want.value))) {
		parts = append(parts, "value")
	}
	headers := map[string]string{}
	for _, h := range got.Headers {
		mentioned := h.Value == nil && strings.Contains(report, `have no header "`+h.Name+`"`)
		if !mentioned && !slices.Contains([]string{"id", "eventType", "aggregateType"}, h.Name) {
			headers[h.Name] = string(h.Value)
		}
	}
	if !maps.Equal(headers, want.headers) {
		parts = append(parts, "headers")
	}
	return parts
}

// asData decodes a value if it is JSON, so that spaces, the order of members and the spelling of their times do not
// matter.
func asData(value []byte) (data any) {
	if json.Unmarshal(value, &data) != nil {
		return value
	}
	object, _ := data.(map[string]any)
	for name, member := range object {
		if at, err := time.Parse(time.RFC3339, fmt.Sprint(member)); err == nil {
			object[name] = at.UTC()
		}
	}
	return data
}
