// Package migrate moves a position from a Debezium connector to outboxd, and back. It has the parts of `outboxd
// import-debezium` that use Kafka, the database or the checkpoint, so that package debezium does no I/O.
//
// Here "the connector" is Debezium's.
package migrate

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// TopicOffset reads a connector's latest offset from Kafka Connect's offsets topic. name is the connector's name, and
// prefix is its topic.prefix.
func TopicOffset(ctx context.Context, p *wiring.Parts, topic, name, prefix string) ([]byte, error) {
	conn := p.Cluster()
	var sinceBeginning time.Time
	extents, missing, err := conn.Extents(ctx, []string{topic}, sinceBeginning)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		const fix = "Pass the worker's offset.storage.topic to --offsets-topic, or pass the offset itself to --offset."
		return nil, fault.Config(fault.CodeConfig, fix, nil, "topic %q does not exist", topic)
	}

	// A key's records are in one partition, so they arrive in order.
	var newest []byte
	err = conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		if debezium.IsOffsetKey(r.Key, name, prefix) {
			newest = append([]byte(nil), r.Value...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(newest) == 0 { // there is none, or a tombstone has deleted it
		const fix = "Check the connector's name and topic.prefix in the file, and --offsets-topic, or pass the offset itself to --offset."
		return nil, fault.Config(fault.CodeConfig, fix, nil,
			"topic %q has no offset for connector %q with topic.prefix %q", topic, name, prefix)
	}
	return newest, nil
}

// FileOffset reads a connector's offset from Debezium Server's offsets file.
func FileOffset(path, name, prefix string) ([]byte, error) {
	const fix = "Pass a copy of the offset.storage.file.filename file to --offsets-file, or pass the offset itself to --offset."
	file, err := boundedfile.Read(path, boundedfile.Offsets)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "cannot read the offsets file: %v", err)
	}
	offset, err := debezium.FileOffset(file, name, prefix)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "cannot parse the offsets file %s: %v", path, err)
	}
	if offset == nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil,
			"the offsets file %s has no offset for a connector with topic.prefix %q", path, prefix)
	}
	return offset, nil
}

// AwaitStopped waits until a Postgres connector has let go of its slot, and fails if it is still running.
func AwaitStopped(ctx context.Context, p *wiring.Parts, log *zap.Logger) error {
	if p.Source.MySQL() {
		return nil
	}
	_, err := slotBehind(ctx, p, 0, log)
	return err
}

// SlotLag returns the bytes of WAL between the slot's confirmed position and the offset's last transaction.
// Events in that range are published again. The gap exists because Debezium does not always confirm its offset.
func SlotLag(ctx context.Context, p *wiring.Parts, o debezium.Offset, log *zap.Logger) (int64, error) {
	if p.Source.MySQL() || o.LSNCommit == 0 {
		return 0, nil
	}
	return slotBehind(ctx, p, o.LSNCommit, log)
}

// slotBehind waits until the slot is free, and returns by how many bytes it precedes lsn.
func slotBehind(ctx context.Context, p *wiring.Parts, lsn uint64, log *zap.Logger) (int64, error) {
	db, err := p.NewPostgres(log)
	if err != nil {
		return 0, err
	}
	n, err := db.Behind(ctx, lsn)
	return n, command.DatabaseError(err)
}

// CheckpointOffset converts the checkpoint to a Debezium offset. It fails if an instance is active.
func CheckpointOffset(ctx context.Context, e ops.Editor) (o debezium.Offset, err error) {
	err = e.WithStore(ctx, func(ctx context.Context, _ database.Database, s checkpoint.Store) (err error) {
		o, err = storedOffset(ctx, s, e.Parts.Config)
		return err
	})
	return o, err
}

func storedOffset(ctx context.Context, s checkpoint.Store, c *config.Config) (o debezium.Offset, err error) {
	saved, err := command.LoadCheckpoint(ctx, s, c)
	if errors.Is(err, checkpoint.ErrNone) {
		return o, fault.Config(fault.CodeConfig, "Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT.", nil,
			"%q has no checkpoint in %s", c.Name, c.Checkpoint)
	}
	if err != nil {
		return o, err
	}
	if err := saved.Position.Unfinished(); err != nil { // such as a recovery, which Debezium could not continue
		return o, err
	}

	if c.Source.MySQL() {
		o.File, o.Pos, o.GTIDs, err = mysql.Coordinates(saved.Position)
		return o, err
	}
	o.Micros = saved.SavedAt.UnixMicro() // Debezium requires a timestamp
	o.LSN, err = postgres.Coordinates(saved.Position)
	return o, err
}
