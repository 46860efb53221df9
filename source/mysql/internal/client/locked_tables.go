package client

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// DescribeLocked is Catalog.Describe for tables that q's open transaction has read, and so has locked. Another session
// would queue behind any DDL that waits for q (I10).
func (q *Session) DescribeLocked(ctx context.Context, tables []sqltext.TableName) (*schema.Set, error) {
	set := new(schema.Set)
	for _, t := range tables {
		if err := q.describe(ctx, t, set); err != nil {
			return nil, fmt.Errorf("read the definition of %s: %w", t, err)
		}
	}
	return set, nil
}
