// Package attachnote gives access to a note that the built-in checkpoint stores keep beside the checkpoint. It lists
// the Postgres partitions that were found to hold no rows from before their ATTACH.
//
// The stores are public API and the note is not, so they embed a [Holder] instead of exporting methods.
package attachnote

import "context"

// Note is the note in one store. It needs no lease, and the store's Delete removes it. Losing it only keeps rows from
// being purged.
type Note interface {
	// Load returns the text last saved, or "" if there is none or it is damaged.
	Load(ctx context.Context) (string, error)
	Save(ctx context.Context, text string) error
}

// Holder makes the note available to In. It has no exported field or method, so embedding it adds none.
type Holder struct{ note Note }

// Hold returns the Holder of a note.
func Hold(note Note) Holder { return Holder{note} }

func (h Holder) heldNote() Note { return h.note }

// In returns the note in a store, or nil if that keeps none. It is valid until the store is closed.
func In(store any) Note {
	if holder, ok := store.(interface{ heldNote() Note }); ok {
		return holder.heldNote()
	}
	return nil
}

// Copy copies the note from one store to another, if there is one.
func Copy(ctx context.Context, from, to any) error {
	original, target := In(from), In(to)
	if original == nil || target == nil {
		return nil
	}
	text, err := original.Load(ctx)
	if err != nil || text == "" {
		return err
	}
	return target.Save(ctx, text)
}
