package checkpoint

import (
	"context"
	"errors"
	"time"
)

// Store keeps one connector's checkpoint. Its methods are not called concurrently, and all under one lease or else
// under none.
type Store interface {
	// Load returns ErrNone if nothing was ever saved, and a *fault.Error with CodeCheckpointUnreadable or CodeForeign
	// for a checkpoint that must not be used.
	Load(ctx context.Context) (Checkpoint, error)
	// Save is atomic, and durable when it returns (I6).
	Save(ctx context.Context, c Checkpoint) error
	// Delete removes the checkpoint and everything stored with it.
	Delete(ctx context.Context) error
	// Salvage returns the parked entries stored with a lost or corrupt checkpoint, and allows the next Save to
	// replace it.
	Salvage(ctx context.Context) ([]Parked, error)
	// Check verifies that a checkpoint could be saved, without changing the stored one.
	Check(ctx context.Context) error
	// LedgerLimit returns the length of the longest Checkpoint.Ledger that can be saved, or 0 if that is unknown.
	// It may be called from any goroutine.
	LedgerLimit() int

	Notes

	// Under returns the same store for calls under a lease, which are fenced; see Lease. Both share their connection and
	// state, so they must not be used concurrently, and closing one closes both.
	Under(lease Lease) Store
	Close() error
}

// ErrNone is returned by Load if no checkpoint was ever saved. An unreachable store, a corrupt record and another
// connector's record are never reported as ErrNone (I6).
var ErrNone = errors.New("no checkpoint was ever saved")

// ErrOpen is returned by Load while a Kafka transaction that may contain the checkpoint is open.
// Opening a sink with the same transactional id ends that transaction.
var ErrOpen = errors.New("the checkpoint cannot be read until an open Kafka transaction ends")

// Notes are stored beside a checkpoint. Each kind can be saved without a lease, and Store.Delete removes them all.
type Notes interface {
	// LoadPurgeNote returns the zero note if none was saved.
	LoadPurgeNote(ctx context.Context) (PurgeNote, error)
	SavePurgeNote(ctx context.Context, note PurgeNote) error

	// LoadAttachNote returns the list of the Postgres partitions that were found to hold no rows from before their
	// ATTACH. It returns "" if there is none or it is damaged, which only keeps rows from being purged.
	LoadAttachNote(ctx context.Context) (string, error)
	SaveAttachNote(ctx context.Context, text string) error

	// LoadLossNote returns the stored form of an evidence.Losses, or "" if none was saved. A damaged note is an error,
	// because it may have kept rows from being purged. Loading it again costs only what the store has received since,
	// even after Close.
	LoadLossNote(ctx context.Context) (string, error)
	SaveLossNote(ctx context.Context, text string) error
}

// PurgeNote says which rows outboxd itself may have deleted. The zero value means none.
type PurgeNote struct {
	// At is when outboxd last deleted rows.
	At time.Time
	// Cutoff, unless it is zero, is the latest creation time of those rows.
	Cutoff time.Time
}

// TopicSurveyor is the Store of a checkpoint topic. It can look into many topics of its cluster at the cost of one.
type TopicSurveyor interface {
	// Survey returns, by topic, the newest committed checkpoint of each connector, sorted by name. They lack their
	// parked entries, and a lost or damaged one has only its name. A topic that cannot hold checkpoints or may not be
	// read has an entry without any. A topic has no entry if its contents remain unknown, as after a temporary error.
	Survey(ctx context.Context, topics []string) map[string][]Checkpoint
}
