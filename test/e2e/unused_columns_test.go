package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

var columnSetting = regexp.MustCompile(`to use it [^;]*?set (OUTBOXD_\w+)='?([^' .]+)`)

// Columns under unconventional names stay out of the records until the operator applies the printed settings.
func TestUnusedColumnsAreNamedWithTheirSettings(t *testing.T) {
	eachParallel(t, plainDatabases, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		f.exec("DROP TABLE outbox")
		f.exec("CREATE TABLE outbox (id bigint PRIMARY KEY, destination_topic text, message_key text, event_name text, headers text, payload text, attempts int)")
		if f.isPostgres() {
			f.exec("ALTER TABLE outbox OWNER TO cdc")
		}
		f.exec(fmt.Sprintf(`INSERT INTO outbox VALUES (1, '%s', 'order-7', 'placed', '{"tenant": "north"}', '{"seq": 1}', 0)`, f.topics[0]))
		f.withTopics().set("OUTBOXD_START=snapshot")

		mapping := f.problem("table.mapping")
		const unused = "not published: destination_topic, message_key, event_name, headers, attempts"
		if !strings.Contains(mapping.found, `key "id", value "payload", topic outbox.event.{table}, headers id; `+unused) {
			t.Fatalf("table.mapping: %s", mapping.found)
		}
		for _, setting := range columnSetting.FindAllStringSubmatch(strings.ReplaceAll(mapping.fix, "To use", "to use"), -1) {
			f.env[setting[1]] = setting[2]
		}
		if rest := f.problem("table.mapping"); rest.status == preflight.Warn {
			t.Errorf("the printed settings leave a warning: %s", rest.fix)
		}

		p := f.startActive()
		if line, _ := p.WaitLog(t, "some columns are not published", 0); fmt.Sprint(line.Fields["columns"]) != "[attempts]" {
			t.Errorf("the first start logs %s", line.Text)
		}
		f.tail.WaitRecords(t, 1)
		p.Stop(t)
		record := harness.Records(t, f.topics[0])[0]
		got := []string{"key=" + string(record.Key)}
		for _, h := range record.Headers {
			got = append(got, h.Name+"="+string(h.Value))
		}
		if want := []string{"key=order-7", "id=1", "eventType=placed", "tenant=north"}; !slices.Equal(got, want) {
			t.Errorf("the record has %q, want %q", got, want)
		}
	})
}
