package app

import (
	"context"
	"io"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/control"
	"github.com/outboxd/outboxd/internal/ops"
)

type (
	ParkedArguments = control.ParkedArguments
	ParkedDone      = control.ParkedDone
	ParkedEntry     = control.ParkedEntry
	ParkedShown     = control.ParkedShown
	SkipArguments   = control.SkipArguments
	Steered         = control.Steered
	SetupOptions    = ops.SetupOptions
	Verification    = ops.Verification
)

var (
	Actor              = ops.Actor
	BehindDebezium     = ops.BehindDebezium
	Check              = ops.Check
	CopyCheckpoint     = ops.CopyCheckpoint
	DebeziumFileOffset = ops.DebeziumFileOffset
	DebeziumOffset     = ops.DebeziumOffset
	DeleteCheckpoint   = ops.DeleteCheckpoint
	OffsetForDebezium  = ops.OffsetForDebezium
	SetCheckpoint      = ops.SetCheckpoint
	Setup              = ops.Setup
	ShowCheckpoint     = ops.ShowCheckpoint
	SkipEvent          = ops.SkipEvent
	Verify             = ops.Verify
)

type Build struct{ Version, Commit string }

func Run(ctx context.Context, stop <-chan struct{}, c *config.Config, b Build, stdout io.Writer, log *zap.Logger) error {
	TuneMemory(log)
	conn, err := New(c, Options{Stdout: stdout, Log: log, Version: b.Version, Commit: b.Commit})
	if err != nil {
		return err
	}
	return conn.Run(ctx, stop)
}
