package records

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// generator writes random transactions that insert events and then change them, in and around savepoints. It keeps no
// model of the rows: the database says what was committed. It neither erases nor deletes one, which is not applied.
type generator struct {
	*rand.Rand
	types    []string
	lastID   int
	lastMark int
}

// transaction returns the statements of the next transaction.
func (g *generator) transaction() []string {
	firstID := g.lastID + 1
	statements := []string{"BEGIN"}
	var savepoints []string
	for range 1 + g.IntN(20) {
		switch kind := g.IntN(12); {
		case kind < 3 || g.lastID < firstID:
			statements = append(statements, g.insert())
		case kind < 8: // the rows may have been rolled back
			from := firstID + g.IntN(g.lastID-firstID+1)
			statements = append(statements, fmt.Sprintf("UPDATE outbox SET %s WHERE id BETWEEN %d AND %d", g.assignment(), from, from+g.IntN(3)))
		case kind < 10 || len(savepoints) == 0:
			savepoints = append(savepoints, fmt.Sprint("s", len(statements)))
			statements = append(statements, "SAVEPOINT "+savepoints[len(savepoints)-1])
		case kind == 10:
			savepoints = savepoints[:1+g.IntN(len(savepoints))]
			statements = append(statements, "ROLLBACK TO SAVEPOINT "+savepoints[len(savepoints)-1])
		default:
			i := g.IntN(len(savepoints))
			statements = append(statements, "RELEASE SAVEPOINT "+savepoints[i])
			savepoints = savepoints[:i]
		}
	}
	if g.IntN(4) == 0 { // as a poller does to the rows of earlier transactions
		statements = append(statements, fmt.Sprintf("UPDATE outbox SET retry_count = retry_count + 1 WHERE id = %d", 1+g.IntN(g.lastID)))
	}
	if g.IntN(10) == 0 {
		return append(statements, "ROLLBACK")
	}
	return append(statements, "COMMIT")
}

func (g *generator) insert() string {
	var rows []string
	for range 1 + g.IntN(3) {
		g.lastID++
		payload := "'{}'"
		if g.IntN(2) == 0 {
			payload = g.payload()
		}
		rows = append(rows, fmt.Sprintf("(%d, '%s', %s, 'made', %s)", g.lastID, g.types[0], g.key(), payload))
	}
	return "INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", ")
}

func (g *generator) assignment() string {
	g.lastMark++
	choices := []string{
		"payload = " + g.payload(),
		"aggregate_id = " + g.key(),
		"aggregate_type = '" + g.types[g.IntN(len(g.types))] + "'",
		fmt.Sprintf("event_type = 'type%d'", g.lastMark),
		"retry_count = retry_count + 1",
	}
	g.Shuffle(len(choices), func(i, j int) { choices[i], choices[j] = choices[j], choices[i] })
	return strings.Join(choices[:1+g.IntN(3)], ", ")
}

func (g *generator) key() string { return fmt.Sprintf("'key%d'", g.IntN(8)) }

// payload is sometimes so large that Postgres stores it out of line, and omits it from an update of another column.
func (g *generator) payload() string {
	g.lastMark++
	fill := 0
	if g.IntN(8) == 0 {
		fill = 3000
	}
	return fmt.Sprintf(`'{"mark": %d, "fill": "%s"}'`, g.lastMark, strings.Repeat("x", fill))
}

// OUTBOXD_TEST_SEED selects other transactions.
//
//test:tier nightly=mariadb databases
func TestGeneratedTransactionsArePublishedAsCommitted(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		if w.IsPostgres() {
			w.run("ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL")
		}
		p := w.StartActive()
		g := generator{Rand: rand.New(rand.NewPCG(harness.Seeds(t)(), 0)), types: w.Types}
		for range harness.Repetitions(200, 5000) {
			w.run(g.transaction()...)
		}

		want := committedRows(w)
		w.Tail.WaitRecords(t, len(want))
		p.Stop(t)
		expect.Equal(t, "warnings of updates", e2e.CountWarnings(p, "updated"), 0)
		got := map[string][]string{} // by aggregate
		for _, r := range harness.Records(t, w.Topics...) {
			i := slices.IndexFunc(r.Headers, func(h checker.Header) bool { return h.Name == "eventType" })
			aggregate := r.Topic + " " + string(r.Key)
			got[aggregate] = append(got[aggregate], describeEvent(t, string(r.ID()), string(r.Headers[i].Value), r.Value))
		}
		for _, row := range want {
			require.Equal(t, "a record remains for "+row.aggregate+" "+row.event, len(got[row.aggregate]) > 0, true)
			require.Equal(t, "the next record of "+row.aggregate, got[row.aggregate][0], row.event)
			got[row.aggregate] = got[row.aggregate][1:]
		}
		for aggregate, rest := range got {
			expect.Equal(t, "records without a row in "+aggregate, len(rest), 0)
		}
	})
}

type committedRow struct{ aggregate, event string }

// committedRows returns the rows in the order of their inserts.
func committedRows(w writer) (all []committedRow) {
	t := w.T
	t.Helper()
	rows, err := w.conn.QueryContext(t.Context(), "SELECT id, aggregate_type, aggregate_id, event_type, payload FROM outbox ORDER BY id")
	require.NoError(t, "list the rows", err)
	defer rows.Close()
	for rows.Next() {
		var id, aggregateType, key, eventType string
		var payload []byte
		require.NoError(t, "read a row", rows.Scan(&id, &aggregateType, &key, &eventType, &payload))
		all = append(all, committedRow{"outbox.event." + aggregateType + " " + key, describeEvent(t, id, eventType, payload)})
	}
	require.NoError(t, "list the rows", rows.Err())
	return all
}

func describeEvent(t *testing.T, id, eventType string, payload []byte) string {
	t.Helper()
	var fields struct {
		Mark int
		Fill string
	}
	require.NoError(t, "parse the payload of "+id, json.Unmarshal(payload, &fields))
	return fmt.Sprintf("id %s, %s, mark %d, %d bytes of fill", id, eventType, fields.Mark, len(fields.Fill))
}
