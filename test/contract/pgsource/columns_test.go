package pgsource

import (
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestColumnTypes(t *testing.T) {
	t.Parallel()
	const columns = `id bigint PRIMARY KEY, aggregate_id varchar(10) NOT NULL, payload jsonb, n numeric(10,2), m numeric NOT NULL, neg numeric(3,0),
		ts timestamp(3) NOT NULL DEFAULT now(), tz timestamptz, plain timestamp`
	sourcesuite.ColumnTypes(t, backend, columns, `INSERT INTO outbox (id, aggregate_id, m) VALUES (1, 'a', 1)`, []source.Column{
		{Name: "id", Type: "int8", Kind: source.Number, NotNull: true}, {Name: "aggregate_id", Type: "varchar", NotNull: true}, {Name: "payload", Type: "jsonb", Kind: source.JSON},
		{Name: "n", Type: "numeric(10,2)", Kind: source.Number}, {Name: "m", Type: "numeric", Kind: source.Number, NotNull: true}, {Name: "neg", Type: "numeric(3,0)", Kind: source.Number},
		{Name: "ts", Type: "timestamp(3)", Kind: source.Time, NotNull: true}, {Name: "tz", Type: "timestamptz", Kind: source.Time}, {Name: "plain", Type: "timestamp", Kind: source.Time},
	})
}
