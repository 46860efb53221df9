package lookup

import (
	"context"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// oneRow is a table with the row 1. If err is set, the row cannot be read.
type oneRow struct {
	sourcetest.PlainTable
	err error
}

func (oneRow) Table() *source.Table { return accountingtest.Outbox }

func (o oneRow) ReadRows(_ context.Context, _ []database.Candidate, _ []string, visit func(int, *source.Row) error) error {
	if o.err != nil {
		return o.err
	}
	row := source.Row{Table: accountingtest.Outbox, Tx: &source.Tx{}}
	for _, text := range []string{"1", "order", "a", "event 1", "2026-01-01 00:00:00"} {
		row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
	}
	return visit(0, &row)
}

// A row that was not searched for is purged, so only a set-up that rules out the comparison may give that result.
func TestComparisonThatFailsIsAnError(t *testing.T) {
	t.Parallel()
	for name, table := range map[string]oneRow{
		"the brokers are down":    {},
		"the row may not be read": {err: fault.Config(fault.CodeGrantMissing, "Grant it.", nil, "the payload may not be read")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := configtest.Load(t)
			registry := func() *schemaregistry.Client { return &schemaregistry.Client{} }
			comparer := NewRowComparer(c, collect.NewTopics(kafka.Config{Brokers: c.Kafka.Brokers}, registry, nil)) // its broker refuses connections
			comparer.RuledOut = func(cause *fault.Error) { t.Errorf("later rows are not compared: %v", cause) }
			records, err := comparer.Compare(t.Context(), table, []database.Candidate{{ID: []byte("1")}}, nil)
			if err == nil {
				t.Errorf("got the records %v and no error", records)
			}
		})
	}
}
