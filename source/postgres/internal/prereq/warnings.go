package prereq

import (
	"sync"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
)

// Warnings logs each warning about the server once, although every new lease and stream finds it again. The zero value
// is ready, and it is safe for concurrent use.
type Warnings struct{ logged sync.Map }

// Log logs r, unless a warning with its id stands.
func (w *Warnings) Log(log *zap.Logger, r preflight.Result) {
	if _, repeated := w.logged.LoadOrStore(r.ID, true); !repeated {
		preflight.Log(log, r)
	}
}

// Stands reports whether a warning has been logged and not cleared.
func (w *Warnings) Stands(id string) bool {
	_, ok := w.logged.Load(id)
	return ok
}

// Clear notes that the cause of a warning is gone, so that its return is logged.
func (w *Warnings) Clear(id string) { w.logged.Delete(id) }
