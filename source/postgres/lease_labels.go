package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// leaseLabels implements capability.LeaseLabels with shared advisory locks.
type leaseLabels struct {
	name   string // the connector's
	dialer *dialer
	held   []int64 // the advisory locks that accompany each later lease
}

func (l *leaseLabels) Set(labels []string) { l.held = l.keys(labels) }

func (l *leaseLabels) Held(ctx context.Context, labels []string) ([]string, error) {
	db, err := l.dialer.connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	// pg_locks shows a 64-bit key in two halves, classid and objid, with objsubid = 1.
	rows, _ := db.Query(ctx, `
		SELECT label FROM unnest($1::text[], $2::bigint[]) wanted(label, key)
		WHERE key IN (SELECT classid::bigint << 32 | objid::bigint FROM pg_locks
		              WHERE locktype = 'advisory' AND granted AND objsubid = 1
		                AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))`,
		labels, l.keys(labels)) // CollectRows returns the error
	held, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return held, client.Wrap(err, "compare the settings with the active instance's")
}

func (l *leaseLabels) keys(labels []string) []int64 {
	keys := make([]int64, len(labels))
	for i, label := range labels {
		keys[i] = lockKey(l.name + "\x00" + label)
	}
	return keys
}

// lockLabels shows the labels of a session that has just acquired the lease.
func (l *leaseSession) lockLabels(ctx context.Context) error {
	if len(l.labelKeys) == 0 {
		return nil
	}
	const statement = "SELECT pg_try_advisory_lock_shared(key) FROM unnest($1::bigint[]) key"
	_, err := l.db.Exec(ctx, statement+l.signature, l.labelKeys)
	return client.Wrap(err, "label the lease")
}
