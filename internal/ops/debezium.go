package ops

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/boundedfile"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// DebeziumOffset reads the newest offset of a connector from Kafka Connect's topic of offsets.
func DebeziumOffset(ctx context.Context, c *config.Config, topic, name, prefix string) ([]byte, error) {
	conn := components.KafkaConn(c)
	extents, missing, err := conn.Extents(ctx, []string{topic}, time.Time{})
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		return nil, fault.Config(fault.CodeConfig, "Give --offsets-topic the worker's offset.storage.topic, or the offset itself with --offset.", nil, "there is no topic %q", topic)
	}
	var newest []byte
	err = conn.Read(ctx, extents, func(r *kafkaconn.Record) error { // one key is in one partition
		if debezium.OffsetKey(r.Key, name, prefix) {
			newest = append([]byte(nil), r.Value...)
		}
		return nil
	})
	if err == nil && len(newest) == 0 {
		return nil, fault.Config(fault.CodeConfig, "Check the connector's name and topic.prefix in the file, and --offsets-topic; or give the offset itself with --offset.", nil,
			"topic %q has no offset of connector %q with topic.prefix %q", topic, name, prefix)
	}
	return newest, err
}

// DebeziumFileOffset reads it from the file in which Debezium Server keeps it.
func DebeziumFileOffset(path, name, prefix string) ([]byte, error) {
	const fix = "Give --offsets-file a copy of the file that offset.storage.file.filename names, or the offset itself with --offset."
	file, err := boundedfile.Read(path, boundedfile.Offsets)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "the file of offsets can't be read: %v", err)
	}
	offset, err := debezium.FileOffset(file, name, prefix)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "the file of offsets %s can't be used: %v", path, err)
	}
	if offset == nil {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "the file of offsets %s has none of a connector with topic.prefix %q", path, prefix)
	}
	return offset, nil
}

// BehindDebezium is how much of the log, in bytes, comes again before the last transaction of an offset: the slot is where
// Debezium last confirmed it, which it may leave to others.
func BehindDebezium(ctx context.Context, c *config.Config, o debezium.Offset, log *zap.Logger) (int64, error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return 0, err
	}
	slot, ok := db.(*postgres.Source)
	if !ok || o.LSNCommit == 0 {
		return 0, nil
	}
	n, err := slot.Behind(ctx, o.LSNCommit)
	return n, noAnswer(err, databaseSilent, databaseFix)
}

// OffsetForDebezium is the place as Debezium takes it. Nobody may be active.
func OffsetForDebezium(ctx context.Context, c *config.Config, log *zap.Logger) (o debezium.Offset, err error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return o, err
	}
	err = alone(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(c, log)
		defer func() { err = errors.Join(err, s.Close()) }()
		place, err := load(ctx, s, c)
		if errors.Is(err, checkpoint.ErrNone) {
			return fault.Config(fault.CodeConfig, "Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT.", nil, "%q has no checkpoint in %s", c.Name, c.Checkpoint)
		}
		if err != nil {
			return err
		}
		if c.Source.MySQL() {
			o.File, o.Pos, o.GTIDs, err = mysql.Coordinates(place.Position)
			return err
		}
		o.Micros = place.SavedAt.UnixMicro() // Debezium wants a time
		o.LSN, err = postgres.Coordinates(place.Position)
		return err
	})
	return o, err
}
