package mysql

import (
	"context"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// withColumns returns the new position that locate finds at the end of the binlog, with the column list of each table
// that was the same before and after. The stream adds any other list once it has caught up.
func withColumns(ctx context.Context, c *client.Client, tables []sqltext.TableName, locate func() (position.Position, error)) (position.Position, error) {
	describe := func() *schema.Set {
		set, err := c.Catalog().Describe(ctx, tables)
		if err != nil { // the position is valid without them
			return new(schema.Set)
		}
		return set
	}
	before := describe()
	at, err := locate()
	if err != nil {
		return at, err
	}
	after := describe()
	after.KeepCommon(before)
	at.Columns = after.Encode()
	return at, nil
}
