package main

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/test/demo/orders"
)

// database is the demo's Postgres or MySQL database.
type database interface {
	// url returns the value for OUTBOXD_SOURCE_URL.
	url() string
	// jdbc returns the database's JDBC URL and an administrator's account.
	jdbc() (address, user, password string)
	// clientCommand returns a shell command that opens an SQL session.
	clientCommand() string
	// exec runs a statement that the user typed.
	exec(ctx context.Context, statement string) error
	// shop returns the order service for this database.
	shop() *orders.Service
	// committed returns all outbox rows, sorted by id. Within an order this is
	// commit order, because the service locks the order before it inserts events.
	committed(ctx context.Context) ([]row, error)
	// rolledBack returns the ids that were allocated but are not in the table.
	// A rollback does not reset the id sequence.
	rolledBack(ctx context.Context) ([]int64, error)
	// sample returns the committed ids and a log position that is after all of them.
	sample(ctx context.Context) (sample, error)
	// confirmed returns the log position that outboxd had confirmed when it was killed.
	// Earlier events must not be sent again. checkpoint returns outboxd's saved position.
	confirmed(ctx context.Context, checkpoint func(context.Context) (string, error)) (int64, error)
	// disconnectReader ends the connection on which outboxd reads the log, and waits until it is gone.
	disconnectReader(ctx context.Context) error
	// discardLog makes the log that outboxd has not read unavailable.
	// It returns a description of what it did.
	discardLog(ctx context.Context) (string, error)
	// stop closes all connections, and stops the server if this value started it.
	stop() error
}

// row is a committed outbox row.
type row struct {
	ID          int64
	AggregateID string
	EventType   string
	Payload     string // as the server prints it
}

// sample lists rows that were committed before a log position.
type sample struct {
	position int64
	ids      []int64
}

// sampleCommits samples the database every 100 ms until ctx is done.
func sampleCommits(ctx context.Context, db database, onSample func(sample)) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		s, err := db.sample(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		onSample(s)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
