package frameworks

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// orders has several events for each customer, and text that each layer of JSON must escape.
var orders = []string{
	"alice:book", "bob:lamp", `alice:27" screen`, `carol:back\slash`, "bob:crème brûlée", "alice:<🎁> & card", "carol:pen", "bob:ink",
}

var (
	customers  = regexp.MustCompile("alice|bob|carol")
	suggestion = regexp.MustCompile("OUTBOXD_PRESET=[a-z-]+")
)

// scenario is a framework's program with outboxd between its producer and its consumer.
type scenario struct {
	db       harness.Database
	topic    string
	program  []string
	env      map[string]string // of the program
	table    string
	preset   string
	key      string // OUTBOXD_COLUMN_AGGREGATE_ID, if the table has no key
	fixedKey string // the key of every record, if it is not the customer
	snapshot bool   // whether half of the orders are committed before outboxd starts
}

// run requires that the consumer receives what the producer sent, in order for each customer, and that verify agrees.
func (s scenario) run(t *testing.T) {
	t.Helper()
	name, brokers := harness.Unique("framework-"), strings.Join(harness.Brokers(t), ",")
	harness.CreateTopics(t, 3, s.topic)
	harness.DeleteTopicsLater(t, name+".checkpoints")
	s.env["TOPIC"], s.env["KAFKA_BROKERS"], s.env["LC_ALL"] = s.topic, brokers, "C.UTF-8"
	connector := map[string]string{
		"OUTBOXD_NAME":          name,
		"OUTBOXD_SOURCE_URL":    s.db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": brokers,
		"OUTBOXD_CHECKPOINT":    "kafka:" + name + ".checkpoints",
		"OUTBOXD_TABLES":        s.table,
	}
	existing := 0
	if s.snapshot {
		connector["OUTBOXD_START"], existing = "snapshot", len(orders)/2
	}

	sent := s.call(t, "produce", orders[:existing]...)
	s.requireSuggestion(t, connector)
	connector["OUTBOXD_PRESET"] = s.preset
	if s.key != "" {
		connector["OUTBOXD_COLUMN_AGGREGATE_ID"] = s.key
	}
	outboxd := harness.Start(t, harness.Command{Env: connector})
	outboxd.WaitActive(t)
	sent += s.call(t, "produce", orders[existing:]...)
	if n := strings.Count(sent, "\n"); n != len(orders) {
		t.Fatalf("the producer reported %d of %d events:\n%s", n, len(orders), sent)
	}
	tail := harness.NewTail(t, s.topic)
	harness.Eventually(t, "the events are in "+s.topic, func() bool {
		if !outboxd.Running() {
			t.Fatal("outboxd has exited")
		}
		n, _ := tail.Counts()
		return n >= len(orders)
	})
	if verify := harness.Start(t, harness.Command{Args: []string{"verify", "--wait"}, Env: connector}); verify.Wait(t) != 0 {
		t.Errorf("verify failed:\n%s", verify.Stdout())
	}
	outboxd.Stop(t)

	records := harness.Records(t, s.topic)
	if len(records) != len(orders) {
		t.Fatalf("%s has %d records, want %d", s.topic, len(records), len(orders))
	}
	s.env["RECORDS"] = asJSON(t, records)
	received := s.call(t, "consume", strconv.Itoa(len(orders)))
	if !maps.EqualFunc(byCustomer(received), byCustomer(sent), slices.Equal) {
		t.Errorf("the consumer received:\n%s\nthe producer sent:\n%s", received, sent)
	}
	for _, r := range records {
		key := cmp.Or(s.fixedKey, customers.FindString(string(r.Value)))
		if string(r.Key) != key {
			t.Errorf("the key of %s is %q, want %q", r.Value, r.Key, key)
		}
	}
}

// requireSuggestion requires that check names the preset, which the connector does not have yet.
func (s scenario) requireSuggestion(t *testing.T, connector map[string]string) {
	t.Helper()
	check := harness.Start(t, harness.Command{Args: []string{"check"}, Env: connector})
	check.Wait(t)
	if got := suggestion.FindString(check.Stdout()); got != "OUTBOXD_PRESET="+s.preset {
		t.Errorf("check suggests %q, want the preset %s:\n%s", got, s.preset, check.Stdout())
	}
}

// call runs a command of the program and returns its output.
func (s scenario) call(t *testing.T, command string, args ...string) string {
	t.Helper()
	p := harness.Start(t, harness.Command{Binary: s.program[0], Args: slices.Concat(s.program[1:], []string{command}, args), Env: s.env})
	if code := p.Wait(t); code != 0 {
		t.Fatalf("%s exited with code %d:\n%s", command, code, p.Stdout())
	}
	return p.Stdout()
}

// byCustomer groups the lines of a program's output.
func byCustomer(output string) map[string][]string {
	events := map[string][]string{}
	for line := range strings.Lines(output) {
		customer, event, _ := strings.Cut(line, "\t")
		events[customer] = append(events[customer], event)
	}
	return events
}

// asJSON encodes records for a program that has no Kafka client.
func asJSON(t *testing.T, records []checker.Record) string {
	t.Helper()
	var list []map[string]any
	for _, r := range records {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Name] = string(h.Value)
		}
		list = append(list, map[string]any{"body": string(r.Value), "headers": headers})
	}
	text, err := json.Marshal(list)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
