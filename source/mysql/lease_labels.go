package mysql

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/source/internal/lease"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// leaseLabels implements capability.LeaseLabels with user locks. In a multi-primary cluster, it sees only those of an
// instance on the same node.
type leaseLabels struct{ streamer *streamer }

func (l leaseLabels) Set(labels []string) { l.streamer.labelLocks = l.locks(labels) }

func (l leaseLabels) Held(ctx context.Context, labels []string) (held []string, _ error) {
	q, err := l.streamer.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	free, err := q.Query(ctx, selectForEach("IS_FREE_LOCK('%s')", l.locks(labels)))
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

// locks returns names that need no escaping. They are server-wide, so each depends on the connector and its database.
func (l leaseLabels) locks(labels []string) []string {
	names := make([]string, len(labels))
	for i, label := range labels {
		hash := sha256.Sum256([]byte(l.streamer.name + "\x00" + l.streamer.client.Database() + "\x00" + label))
		names[i] = fmt.Sprintf("outboxd/label/%x", hash[:16])
	}
	return names
}

// selectForEach returns a query with a column for each lock. call is a format for the lock's name.
func selectForEach(call string, locks []string) string {
	columns := make([]string, len(locks))
	for i, name := range locks {
		columns[i] = fmt.Sprintf(call, name)
	}
	return "SELECT " + strings.Join(columns, ", ")
}

// lockLabels takes the labels' locks on a session that has just acquired the lease.
func lockLabels(ctx context.Context, q *client.Session, locks []string) error {
	if len(locks) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	// The server may still be releasing the locks of the previous holder, so each is worth a short wait.
	if _, err := q.Query(ctx, selectForEach("GET_LOCK('%s', 1)", locks)); err != nil {
		return fmt.Errorf("label the lease: %w", err)
	}
	return nil
}
