package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/load"
)

// The rows in one of outboxd's statements.
const (
	selectPage = 5000
	purgeBatch = 500
	markBatch  = 200
)

// timeLoop returns the seconds in which one session selects the published columns of all rows, a batch at a time. If
// there is a statement, it is run for the ids of each batch, and must change them all.
func (o *orders) timeLoop(b *testing.B, batch int, statement string) float64 {
	b.Helper()
	conn, err := o.db.SQL().Conn(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	began := time.Now()
	for done, last := 0, int64(0); done < o.n; {
		ids, err := o.selectAfter(b.Context(), conn, last, batch)
		if err != nil || len(ids) == 0 {
			b.Fatalf("the loop has selected %d of %d rows: %v", done, o.n, err)
		}
		done, last = done+len(ids), ids[len(ids)-1]
		if statement == "" {
			continue
		}
		if changed, err := o.change(b.Context(), conn, statement, ids); err != nil || changed != int64(len(ids)) {
			b.Fatalf("%s has changed %d of %d rows: %v", statement, changed, len(ids), err)
		}
	}
	return time.Since(began).Seconds()
}

func (o *orders) selectAfter(ctx context.Context, conn *sql.Conn, last int64, limit int) (ids []int64, _ error) {
	const query = "SELECT id, aggregate_type, aggregate_id, event_type, payload, created_at FROM outbox WHERE id > %s ORDER BY id LIMIT %d"
	// pgx prepares a statement once, but MySQL's driver would prepare it for each call.
	after, args := fmt.Sprint(last), []any(nil)
	if o.db.Dialect() == load.Postgres {
		after, args = "$1", []any{last}
	}
	rows, err := conn.QueryContext(ctx, fmt.Sprintf(query, after, limit), args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var id int64
	var discarded sql.RawBytes
	var created any
	for rows.Next() {
		if err := rows.Scan(&id, &discarded, &discarded, &discarded, &discarded, &created); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

func (o *orders) change(ctx context.Context, conn *sql.Conn, statement string, ids []int64) (rows int64, _ error) {
	where, args := " WHERE id = ANY ($1)", []any{ids}
	if o.db.Dialect() == load.MySQL {
		where, args = " WHERE id IN "+listSyntax.Replace(fmt.Sprint(ids)), nil
	}
	result, err := conn.ExecContext(ctx, statement+where, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

var listSyntax = strings.NewReplacer("[", "(", " ", ",", "]", ")")

// timeChanges is timeLoop on the spare table, which has had the same changes as the shared one.
func (r *featureRun) timeChanges(b *testing.B, batch int, statement string) float64 {
	b.Helper()
	o := r.spare()
	defer o.tidy(b)
	return o.timeLoop(b, batch, statement)
}

// timeReading returns the seconds in which a session selects all rows while a consumer fetches their records.
func (d *delivery) timeReading(b *testing.B) float64 {
	b.Helper()
	began := time.Now()
	client := newClient(b, kgo.ConsumeTopics(d.topic()))
	defer client.Close()
	consumed := make(chan error, 1)
	go func() {
		var err error
		for n := 0; n < d.n && err == nil; {
			fetches := client.PollFetches(b.Context())
			n, err = n+fetches.NumRecords(), fetches.Err()
		}
		consumed <- err
	}()
	d.timeLoop(b, selectPage, "")
	if err := <-consumed; err != nil {
		b.Fatal(err)
	}
	return time.Since(began).Seconds()
}
