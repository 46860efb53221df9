package postgres

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/admin"
)

// Handover takes over from another reader of the WAL, such as a Debezium connector, whose slot outboxd cannot use
// because it has another output plugin. Its errors call that reader "the connector".
//
// All slots of a database see the same commits at the same LSNs. So Source's new slot can resume where the reader
// stopped, provided that it was created before the reader got there.
type Handover struct {
	// Source is the source that takes over.
	Source *Source
	// Slot is the other reader's slot.
	Slot string
}

// ReaderProgress is what the other reader has published. The zero value stands for its slot's confirmed position.
type ReaderProgress struct {
	// Published is an LSN before which every committed transaction has been published.
	Published uint64
	// XID is the transaction that the reader may have published only in part, and Change is the LSN that it reached
	// there. The changes before that LSN have been published. If ChangeIsInsert is set, so has one row at that LSN.
	XID            uint32
	Change         uint64
	ChangeIsInsert bool
	// TrustSlot is set if the reader advances its slot past Published over WAL that contains no events. The slot's
	// confirmed position then counts as published too.
	TrustSlot bool
}

// SlotExists reports whether the other reader's slot exists in Source's database.
func (h Handover) SlotExists(ctx context.Context) (bool, error) {
	return h.command().SlotExists(ctx)
}

// Start returns the LSN from which Source's slot continues without a gap, and whether the other reader may have
// published events after it. Start fails if the reader is running, or if events may lie between the two slots.
func (h Handover) Start(ctx context.Context, progress ReaderProgress) (lsn string, overlaps bool, err error) {
	return h.command().Start(ctx, admin.ReaderProgress(progress))
}

// DropSlot drops the other reader's slot, which would otherwise retain WAL until the disk is full.
func (h Handover) DropSlot(ctx context.Context) error {
	return h.command().DropSlot(ctx)
}

func (h Handover) command() admin.Handover {
	return admin.Handover{Dialer: h.Source.dialer, Tables: h.Source.tables, Slot: h.Slot}
}
