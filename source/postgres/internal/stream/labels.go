package stream

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// Labels and signals are shared advisory locks, except for database.Borrowing. That one is exclusive, so that the
// others can test it by taking it shared for the length of a statement. Reading pg_locks instead would briefly stop all
// locking on the server, several times a second.

// heldKeys selects the keys of the database's advisory locks. pg_locks shows a 64-bit key in two halves, classid and
// objid, with objsubid = 1.
const heldKeys = `SELECT classid::bigint << 32 | objid::bigint FROM pg_locks
	WHERE locktype = 'advisory' AND granted AND objsubid = 1
	  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`

func keysOf[Label ~string](connector string, labels ...Label) []int64 {
	keys := make([]int64, len(labels))
	for i, label := range labels {
		keys[i] = lockKey(connector + "\x00" + string(label))
	}
	return keys
}

// HeldLabels implements database.Checker.
func (s *Streamer) HeldLabels(ctx context.Context, labels []string) ([]string, error) {
	db, err := s.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	rows, _ := db.Query(ctx, `SELECT label FROM unnest($1::text[], $2::bigint[]) wanted(label, key) WHERE key IN (`+heldKeys+`)`,
		labels, keysOf(s.Config.Name, labels...)) // CollectRows returns the error
	held, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return held, client.Wrap(err, "compare the settings with the active instance's")
}

// Give implements lease.Signaler.
func (l *leaseSession) Give(ctx context.Context, s database.Signal) (granted bool, err error) {
	query := "SELECT pg_try_advisory_lock_shared($1)"
	if s == database.Borrowing {
		query = "SELECT pg_try_advisory_lock($1)"
	}
	err = l.db.QueryRow(ctx, query+l.signature, keysOf(l.name, s)[0]).Scan(&granted)
	return granted, err
}

func (l *leaseSession) borrowingKey() int64 { return keysOf(l.name, database.Borrowing)[0] }

// otherBorrows returns an SQL condition that is true while another session gives the signal database.Borrowing.
func (l *leaseSession) otherBorrows() string {
	return fmt.Sprintf("NOT pg_try_advisory_xact_lock_shared(%d)", l.borrowingKey())
}

// Withdraw implements lease.Signaler.
func (l *leaseSession) Withdraw(ctx context.Context, s database.Signal) error {
	return l.unlockShared(ctx, keysOf(l.name, s))
}

// Signaled implements lease.Signaler.
func (l *leaseSession) Signaled(ctx context.Context, signals []database.Signal) (signaled bool, err error) {
	err = l.db.QueryRow(ctx, "SELECT $1::bigint[] && ARRAY("+heldKeys+")"+l.signature, keysOf(l.name, signals...)).Scan(&signaled)
	return signaled, err
}

// Unlock implements lease.Signaler.
func (l *leaseSession) Unlock(ctx context.Context) error {
	if err := l.unlockShared(ctx, l.labelKeys); err != nil {
		return err
	}
	_, err := l.db.Exec(ctx, "SELECT pg_advisory_unlock($1)"+l.signature, l.key)
	return err
}

func (l *leaseSession) unlockShared(ctx context.Context, keys []int64) error {
	_, err := l.db.Exec(ctx, "SELECT pg_advisory_unlock_shared(key) FROM unnest($1::bigint[]) key"+l.signature, keys)
	return err
}
