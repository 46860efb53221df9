package routing

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/tenant"
)

// storedColumns is from a table whose type was renamed to event_type, and whose key has moved to aggregate_id.
const storedColumns = "columns1:eJyUkE1qxDAMhfc9xlubQmlXvkoIgzLWBIMTB0eeZgi+e4mD8wddzFKS9b1PrmYINY5H6ApDbJy9f/oojZ9QKwSfJzOobQO3JHyzBnrG3bvY9dDngYLtDU/QPwryGhgawpNAIdgnuZyxLVizJDx86DgcQZnzsOzMFZ/UoV75c1LgJ/dS6t3s0N68vq5e5CyNy4nVOqj36FwnhcvBWe8MKRur4kAv5+m8VHqbyPd/jPIyLZ//e3srXIHGMXZsoCVETinVH38DAHjxoOA"

func TestStoredColumnsKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	c := &connector{t: t}
	c.start(checkpoint.Checkpoint{Columns: storedColumns}, nil)
	got, stop := c.publish(textRow("outbox aggregate_type id event_id type aggregateid payload aggregate_id="))
	require.Equal(t, "the stop", stop, nil)
	expect.Equal(t, "the record", got, "outbox aggregateid id=id eventType=type")
}

func TestTenantsShareTheirStoredColumns(t *testing.T) {
	t.Parallel()
	c := newConnector(t, "OUTBOXD_TABLES=t_*")
	for i := range tenant.Limit {
		c.mustPublish(textRow(fmt.Sprint("t_", i, " id aggregate_type aggregate_id event_type payload")))
	}
	expect.Equal(t, "a tenant takes under 5 bytes", len(c.memory.Stored()) < 5*tenant.Limit, true)
}

func TestDamagedColumnsAreNotUsed(t *testing.T) {
	t.Parallel()
	c := newConnector(t)
	c.mustPublish(textRow("outbox id payload"))
	stored := c.memory.Stored()
	want, err := parseChoices(stored)
	require.Equal(t, "the error", err, nil)
	for i := len(columnsPrefix); i < len(stored); i++ {
		if got, err := parseChoices(stored[:i] + "A" + stored[i+1:]); err == nil {
			expect.Equal(t, fmt.Sprint("the choices with a change at ", i), encodeChoices(got), encodeChoices(want))
		}
	}
}
