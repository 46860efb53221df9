package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestColumnTypesMatchBinlog(t *testing.T) {
	t.Parallel()
	const columns = `id BIGINT UNSIGNED PRIMARY KEY, aggregate_id VARCHAR(10) NOT NULL, payload TEXT, n DECIMAL(10,2), i INT NOT NULL,
		u SMALLINT UNSIGNED, d3 DATETIME(3) NOT NULL, ts TIMESTAMP(6) NULL, dt DATETIME, c CHAR(3) NOT NULL, b BINARY(2)`
	want := []source.Column{
		{Name: "id", Type: "bigint unsigned", Kind: source.Number, NotNull: true}, {Name: "aggregate_id", Type: "varchar", NotNull: true}, {Name: "payload", Type: "blob"},
		{Name: "n", Type: "decimal(10,2)", Kind: source.Number}, {Name: "i", Type: "int", Kind: source.Number, NotNull: true}, {Name: "u", Type: "smallint unsigned", Kind: source.Number},
		{Name: "d3", Type: "datetime(3)", Kind: source.Time, NotNull: true}, {Name: "ts", Type: "timestamp(6)", Kind: source.Time}, {Name: "dt", Type: "datetime", Kind: source.Time},
		{Name: "c", Type: "char", NotNull: true}, {Name: "b", Type: "char", Kind: source.Bytes},
	}
	each(t, narrowed(allServers, "mysql", "mariadb-defaults"), func(t *testing.T, server string) {
		sourcesuite.ColumnTypes(t, backend(server, nil), columns, `INSERT INTO outbox (id, aggregate_id, i, d3, c) VALUES (1, 'a', 1, '2026-01-01', 'x')`, want)
	})
}
