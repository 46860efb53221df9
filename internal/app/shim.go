package app

import (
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
