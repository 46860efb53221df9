// Package purgenote gives access to the whole of the note that the built-in checkpoint stores keep about the last purge.
// Their public methods have only its time, so they embed a [Holder].
package purgenote

import (
	"context"
	"time"
)

// Note says which rows outboxd itself may have deleted. The zero value is none.
type Note struct {
	At time.Time // when it last deleted rows
	// Cutoff, unless it is zero, is the latest creation time of those rows. The releases up to 0.3.0 ignore it.
	Cutoff time.Time
}

// Keeper stores a Note. It needs no lease.
type Keeper interface {
	Load(ctx context.Context) (Note, error)
	Save(ctx context.Context, note Note) error
}

// Holder makes a Keeper available to In. It has no exported field or method, so embedding it adds none.
type Holder struct{ keeper Keeper }

// Hold returns the Holder of a keeper.
func Hold(keeper Keeper) Holder { return Holder{keeper} }

func (h Holder) heldKeeper() Keeper { return h.keeper }

// In returns the Keeper of a store, which must embed a Holder. It is valid until the store is closed.
func In(store any) Keeper { return store.(interface{ heldKeeper() Keeper }).heldKeeper() }
