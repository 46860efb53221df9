package leftout

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

type idReader struct {
	db     *catalog.Conn
	name   pgsql.Table
	from   string // the FROM item: the table, or a subquery of it
	outbox table.Outbox
}

var _ follow.RowSummarizer = idReader{}

func (r idReader) HasIDs() bool { return r.outbox.HasID() }

func (r idReader) Scan(
	ctx context.Context,
	condition string,
	limit time.Duration,
	visit func(id []byte, created time.Time),
) error {
	clauses := clause.Where(condition)
	if r.outbox.ID.Kind == source.Number {
		clauses += " ORDER BY 1"
	}
	return r.scan(ctx, clauses, limit, visit)
}

func (r idReader) HasIntegerIDs() bool { return r.outbox.HasIntegerID() }

func (r idReader) ScanFirst(ctx context.Context, n int, limit time.Duration, visit func(id []byte, created time.Time)) error {
	return r.scan(ctx, fmt.Sprintf(" ORDER BY 1 LIMIT %d", n), limit, visit)
}

func (r idReader) Summarize(ctx context.Context, deadline time.Time) (source.RowSummary, bool) {
	_, key, err := r.db.ColumnsAndKey(ctx, r.name)
	if err != nil || len(key) == 0 || key[0].Name != r.outbox.ID.Name {
		return source.RowSummary{}, false
	}
	s := r.outbox.Summarizer(r.from)
	s.Unique = len(key) == 1
	s.Select = func(query string, visit func(row [][]byte)) error {
		return session.TryQuery(ctx, r.db, r.name, "SELECT "+query, follow.TimeLeft(deadline), func(row [][]byte) error {
			visit(row)
			return nil
		})
	}
	return s.Summarize()
}

func (r idReader) scan(ctx context.Context, clauses string, limit time.Duration, visit func(id []byte, created time.Time)) error {
	query := "SELECT " + r.outbox.IDSQL() + ", " + r.outbox.CreatedSQL() + " FROM " + r.from + clauses
	return session.TryQuery(ctx, r.db, r.name, query, limit, func(row [][]byte) (err error) {
		id := row[0]
		if id != nil {
			id, err = pgoutput.DecodeText(r.outbox.ID, id)
			if err != nil {
				return err
			}
		}
		visit(id, table.ParseTimestamp(row[1]))
		return nil
	})
}

func (r idReader) MaxID(ctx context.Context, limit time.Duration) (*int64, error) {
	if r.outbox.ID.Kind != source.Number {
		return nil, nil
	}
	text, err := r.greatest(ctx, r.outbox.IDSQL(), limit)
	if err != nil {
		return nil, err
	}
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("the greatest id: %w", err)
	}
	return &id, nil
}

func (r idReader) MaxCreated(ctx context.Context, limit time.Duration) (time.Time, error) {
	if !r.outbox.HasCreated() {
		return time.Time{}, nil
	}
	text, err := r.greatest(ctx, r.outbox.CreatedSQL(), limit)
	return table.ParseTimestamp([]byte(text)), err
}

func (r idReader) greatest(ctx context.Context, column string, limit time.Duration) (text string, err error) {
	err = session.TryQuery(ctx, r.db, r.name, "SELECT max("+column+") FROM "+r.from, limit, func(row [][]byte) error {
		text = string(row[0])
		return nil
	})
	return text, err
}
