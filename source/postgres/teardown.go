package postgres

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Teardown removes a connector's slot and publication. Its methods work even if the outbox tables no longer exist.
type Teardown struct {
	// Source is the connector's source.
	Source *Source
	// Owner has the same settings, and the credentials for dropping the publication. It may be Source.
	Owner *Source
}

// Leftover is an object that exists on the server under the name of a connector's slot or publication.
type Leftover struct {
	// Keep says why the object must not be dropped. It is empty if the object is the connector's own.
	Keep string
	// Doubt, if not empty, says why a slot may hold events that a scan of the configured tables would not find.
	Doubt string
	// DropSQL is the statement that drops the object.
	DropSQL string
}

// Acquire is like Source.Acquire, but does not check the prerequisites for streaming.
func (t Teardown) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	held, err := t.Source.streamer.AcquireUnchecked(ctx, waiting)
	if err != nil {
		return nil, err
	}
	return held, nil
}

// Inspect returns the slot and the publication; each is nil if it does not exist. It changes nothing. last is the
// connector's last position, if one is known. Inspect fails if last belongs to another server, or if another
// application is reading the slot.
func (t Teardown) Inspect(ctx context.Context, last source.Position) (slot, publication *Leftover, err error) {
	s, p, err := t.Source.teardown.Inspect(ctx, last)
	return (*Leftover)(s), (*Leftover)(p), err
}

// SlotPosition returns the position that the slot has confirmed, for a connector that has no checkpoint.
func (t Teardown) SlotPosition(ctx context.Context) (source.Position, error) {
	return t.Source.teardown.SlotPosition(ctx)
}

// CheckOwner verifies that Owner reaches the same database and may drop the publication. It changes nothing.
func (t Teardown) CheckOwner(ctx context.Context) error {
	return t.Source.teardown.CheckOwner(ctx, t.Owner.teardown)
}

// DropSlot drops the slot if it exists and is the connector's. The caller must hold the lease.
func (t Teardown) DropSlot(ctx context.Context) error {
	return t.Source.teardown.DropSlot(ctx)
}

// DropPublication drops the publication if it exists. The caller must hold the lease, and Inspect must have found the
// publication to be the connector's.
func (t Teardown) DropPublication(ctx context.Context) error {
	return t.Owner.teardown.DropPublication(ctx)
}
