package stream

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// lockOf returns the name of the user lock of a label or a signal. Such names are server-wide, so it depends on the
// connector and its database.
func (s *Streamer) lockOf(label string) string {
	hash := sha256.Sum256([]byte(s.Name + "\x00" + s.Client.Database() + "\x00" + label))
	return fmt.Sprintf("outboxd/label/%x", hash[:16])
}

func (s *Streamer) locksOf(labels []string) []string {
	names := make([]string, len(labels))
	for i, label := range labels {
		names[i] = s.lockOf(label)
	}
	return names
}

// HeldLabels implements database.Checker with user locks. In a multi-primary cluster, it sees only those of an
// instance on the same node.
func (s *Streamer) HeldLabels(ctx context.Context, labels []string) (held []string, _ error) {
	q, err := s.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	free, err := q.Query(ctx, selectForEach("IS_FREE_LOCK(%s)", s.locksOf(labels)))
	if err != nil {
		return nil, fmt.Errorf("compare the settings with the active instance's: %w", err)
	}
	for i, label := range labels {
		if free.Text(0, i) == "0" {
			held = append(held, label)
		}
	}
	return held, nil
}

// lockLabels takes the labels' locks on a session that has just acquired the lease.
func lockLabels(ctx context.Context, q *client.Session, locks []string) error {
	if len(locks) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	// The server may still be releasing the locks of the previous holder, so each is worth a short wait.
	if _, err := q.Query(ctx, selectForEach("GET_LOCK(%s, 1)", locks)); err != nil {
		return fmt.Errorf("label the lease: %w", err)
	}
	return nil
}

// Give implements lease.Signaler.
func (l *lockSession) Give(ctx context.Context, s database.Signal) (granted bool, _ error) {
	result, err := l.session.QueryValue(ctx, "SELECT GET_LOCK(?, 0)", l.lockOf(string(s)))
	return result == "1", err
}

func (l *lockSession) borrowingLock() string { return l.lockOf(string(database.Borrowing)) }

// otherBorrows returns an SQL condition that is true while another session gives the signal database.Borrowing.
func (l *lockSession) otherBorrows() string {
	return fmt.Sprintf("IS_USED_LOCK(%s) <> CONNECTION_ID()", sqltext.QuoteString([]byte(l.borrowingLock())))
}

// Withdraw implements lease.Signaler.
func (l *lockSession) Withdraw(ctx context.Context, s database.Signal) error {
	return l.release(ctx, l.lockOf(string(s)))
}

// Signaled implements lease.Signaler. In a multi-primary cluster, it sees only the instances on the same node.
func (l *lockSession) Signaled(ctx context.Context, signals []database.Signal) (bool, error) {
	locks := make([]string, len(signals))
	for i, s := range signals {
		locks[i] = l.lockOf(string(s))
	}
	free, err := l.session.Query(ctx, selectForEach("IS_FREE_LOCK(%s)", locks))
	if err != nil {
		return false, err
	}
	for i := range locks {
		if free.Text(0, i) == "0" {
			return true, nil
		}
	}
	return false, nil
}

// Unlock implements lease.Signaler.
func (l *lockSession) Unlock(ctx context.Context) error {
	return l.release(ctx, slices.Concat([]string(l.locks), l.labels)...)
}
