package wiring

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

func TestOnlyAnOptionalColumnThatARowPredatesIsNull(t *testing.T) {
	const usual = "id aggregate_type aggregate_id payload"
	table := func(columns string) *source.Table {
		table := &source.Table{Schema: "public", Name: "outbox"}
		for name := range strings.FieldsSeq(columns) {
			table.Columns = append(table.Columns, source.Column{Name: name, Type: "text", NotNull: name != "added" && name != "traceparent"})
		}
		return table
	}
	for name, c := range map[string]struct {
		settings, logged, current string
		rejection                 string
		lookUps                   int
	}{
		"no setting":                {"", usual, usual + " added", "", 0},
		"headers":                   {"COLUMN_HEADERS=added", usual, usual + " added", "", 1},
		"member":                    {"COLUMN_HEADERS=added:$.headers", usual, usual + " added", "", 1},
		"timestamp":                 {"COLUMN_TIMESTAMP=added", usual, usual + " added", "", 1},
		"event type":                {"COLUMN_EVENT_TYPE=added", usual, usual + " added", "", 1},
		"placement":                 {"COLUMN_PLACEMENT=added:header", usual, usual + " added", "", 1},
		"trace":                     {"HEADERS=id,traceparent", usual, usual + " traceparent", "", 1},
		"topic":                     {"COLUMN_AGGREGATE_TYPE=added", usual, usual + " added", transform.ReasonUnroutable, 1},
		"headers that are NOT NULL": {"COLUMN_HEADERS=required", usual, usual + " required", "", 1},
		"a field that is NOT NULL":  {"COLUMN_PLACEMENT=required:header", usual, usual + " required", transform.ReasonMissingColumn, 1},
		"dropped":                   {"COLUMN_HEADERS=meta", usual, usual, transform.ReasonMissingColumn, 1},
		"renamed":                   {"COLUMN_HEADERS=added", usual + " meta", usual + " added", transform.ReasonMissingColumn, 1},
		"the id":                    {"COLUMN_ID=added", usual, usual + " added", transform.ReasonMissingColumn, 0},
		"the payload":               {"COLUMN_PAYLOAD=added TOMBSTONE_ON_EMPTY=true", usual, usual + " added", transform.ReasonMissingColumn, 0},
		"the filter":                {"FILTER_BY=added FILTER_REGEX=event", usual, usual + " added", transform.ReasonMissingColumn, 0},
	} {
		t.Run(name, func(t *testing.T) {
			environment := []string{"OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1"}
			for setting := range strings.FieldsSeq(c.settings) {
				environment = append(environment, config.Prefix+setting)
			}
			cfg, _, err := config.Load(environment)
			require.NoError(t, "load the settings", err)
			lookUps := 0
			columns := &NewColumns{cfg: cfg, lookUp: func(context.Context, *source.Table) (*source.Table, error) {
				lookUps++
				return table(c.current), nil
			}}
			rows := []source.Row{{Table: table(c.logged), Tx: &source.Tx{}}}
			for range rows[0].Table.Columns {
				rows[0].Values = append(rows[0].Values, source.Value{State: source.Present, Data: []byte("1")})
			}
			require.NoError(t, "add the columns", columns.AddTo(t.Context(), rows))

			router, err := routing.NewRouter(cfg)
			require.NoError(t, "create the router", err)
			_, err = router.Route(rows, nil)
			rejection := ""
			if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
				rejection = refusal.Reason
			}
			expect.Equal(t, "rejection", rejection, c.rejection)
			expect.Equal(t, "look-ups", lookUps, c.lookUps)
		})
	}
}

func TestRowThatPredatesANewKeyColumnKeepsItsKey(t *testing.T) {
	row := func(columns string) []source.Row {
		r := source.Row{Table: &source.Table{Schema: "public", Name: "outbox"}, Tx: &source.Tx{}}
		for name := range strings.FieldsSeq(columns) {
			r.Table.Columns = append(r.Table.Columns, source.Column{Name: name, Type: "text", NotNull: true})
			r.Values = append(r.Values, source.Value{State: source.Present, Data: []byte(name)})
		}
		return []source.Row{r}
	}
	const logged = "id aggregateid payload"
	for _, c := range []struct{ key, current string }{
		{"aggregate_id", logged + " aggregate_id"}, {"aggregate_id", "id payload aggregate_id"},
		{"order_id", logged + " order_id"}, {"order_id", "id payload order_id"},
	} {
		t.Run(c.current, func(t *testing.T) {
			earlier := routing.Today(configtest.Load(t), nil).Columns
			_, err := earlier.FirstRefused(row(logged))
			require.NoError(t, "publish with the old column", err)

			cfg := configtest.Load(t, "OUTBOXD_COLUMN_AGGREGATE_ID="+c.key, "OUTBOXD_ON_NULL_KEY=id")
			today, current := routing.Today(cfg, nil), row(c.current)[0].Table
			today.Columns.Recall(checkpoint.Checkpoint{Columns: earlier.Stored()})
			today.Columns.Assume(current, true)
			columns := &NewColumns{cfg: cfg, lookUp: func(context.Context, *source.Table) (*source.Table, error) { return current, nil }}
			router, err := routing.NewRouter(cfg)
			require.NoError(t, "create the router", err)

			for _, step := range [][2]string{{logged, "aggregateid"}, {c.current, c.key}, {logged, "aggregateid"}} { // the last is a release
				rows := row(step[0])
				require.NoError(t, "add the columns", columns.AddTo(t.Context(), rows))
				_, err := today.Columns.FirstRefused(rows)
				require.NoError(t, "pass the guard", err)
				messages, err := router.Route(rows, nil)
				require.NoError(t, "route", err)
				expect.Equal(t, "the key", string(messages[0].Key), step[1])
				expect.Equal(t, "the place", today.Settings(rows[0].Table).Place, today.Settings(current).Place) // or it would be a move back
			}
		})
	}
}
