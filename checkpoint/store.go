package checkpoint

import (
	"context"
	"time"
)

// FullStore is what outboxd's own checkpoint stores offer beyond checkpoint.Store. A FullStore makes all its calls under one
// lease, or else under none.
type FullStore interface {
	Store
	LedgerLimiter

	// Under returns the same store for calls under lease. Package fence describes what that guarantees.
	// Both share their connection and state, so they must not be used concurrently, and closing one closes both.
	Under(lease Lease) FullStore

	// Check verifies that a checkpoint could be saved, without changing the stored one.
	Check(ctx context.Context) error
	// Salvage returns the parked entries stored with a lost or corrupt checkpoint, and allows the next Save to
	// replace it.
	Salvage(ctx context.Context) ([]Parked, error)

	// Each kind of note can be saved without a lease, and Delete removes them all.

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
	// Cutoff, unless it is zero, is the latest creation time of those rows. The releases up to 0.3.0 ignore it.
	Cutoff time.Time
}
