package spring

import (
	"cmp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

const recipesPage = "events/spring-recipes.md"

// headings maps each directory of recipes/ to its section of the page.
var headings = map[string]string{
	"stream": "Spring Cloud Stream", "json": "JsonDeserializer", "tracing": "Tracing", "testcontainers": "Testcontainers",
}

// newRecipeSite returns a site that has the topic, and the recipe's setting for outboxd from the page.
func newRecipeSite(t *testing.T, recipe string) *site {
	t.Helper()
	s := newSite(t, "postgres", recipe)
	harness.CreateTopics(t, 1, topic)
	if recipe != "" {
		export := harness.ReadPage(t, recipesPage).Blocks(t, headings[recipe], "sh")[0]
		name, value, _ := strings.Cut(strings.Fields(export)[1], "=")
		s.connector[name] = value
	}
	return s
}

func TestListenerSkipsOnlyDuplicates(t *testing.T) {
	t.Parallel()
	for _, recipe := range []string{"", "stream", "json"} {
		t.Run(cmp.Or(recipe, "example"), func(t *testing.T) {
			t.Parallel()
			s := newRecipeSite(t, recipe)
			producer := s.startProducer(t)
			s.startConnector(t)

			t.Log("an event from before the group's first start, at offset 0")
			expect.NoError(t, "deposit", producer.deposit())
			s.awaitPublished(t)
			consumer := s.startService(t)
			s.requireStatement(t, 1)

			t.Log("its duplicate, at offset 1")
			harness.ProduceCopy(t, harness.Records(t, topic)[0])
			s.requireStatement(t, 1)

			t.Log("an event that fails after its inbox insert, more often than Spring's defaults allow, at offset 2")
			s.exec(t, "ALTER TABLE statement_lines ADD CONSTRAINT outage CHECK (balance <> 2)")
			expect.NoError(t, "deposit", producer.deposit())
			expect.NoError(t, "deposit", producer.deposit())
			s.requireRetry(t, consumer, "attempt 11 failed at "+topic+"-0@2")
			s.exec(t, "ALTER TABLE statement_lines DROP CONSTRAINT outage")
			s.requireStatement(t, 3)

			t.Log("an event that cannot be converted, at offset 4")
			s.exec(t, `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('account', 'alice', 'Deposited', '[]')`)
			s.requireRetry(t, consumer, "attempt 3 failed at "+topic+"-0@4")
		})
	}
}

// requireRetry waits for a line of the error handler, and fails if the consumer has moved on instead.
func (s *site) requireRetry(t *testing.T, consumer service, line string) {
	t.Helper()
	s.awaitPublished(t)
	harness.Eventually(t, "the consumer logs "+line, func() bool {
		if consumed(t) {
			t.Fatal("the consumer has skipped the event that failed")
		}
		return consumer.hasLogged(line)
	})
}

func TestProducersTraceReachesTheListener(t *testing.T) {
	t.Parallel()
	s := newRecipeSite(t, "tracing")
	app := s.startService(t)
	s.startConnector(t)

	expect.NoError(t, "deposit", app.deposit())
	line, _ := app.WaitLog(t, "applied event 1", 0)
	expect.Contains(t, "the listener's log line", line.Text, traceID)

	s.exec(t, `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT aggregate_type, aggregate_id, event_type, payload FROM outbox`)
	line, _ = app.WaitLog(t, "applied event 2", 0)
	expect.Lacks(t, "the log line of an event without a trace", line.Text, traceID)
}
