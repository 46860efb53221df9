package follow

import (
	"slices"
	"sync"

	"github.com/outboxd/outboxd/source/database"
)

// Starts queues the reports that Positions.TakeStarts returns to the engine. Each tells which rows of a table
// will not be published, typically those that it held when the connector started on it. It is safe for concurrent use.
type Starts struct {
	mu     sync.Mutex
	starts []database.TableStart
}

// Add appends starts. Each replaces a pending one for the same table, which belongs to an abandoned attempt.
func (q *Starts) Add(starts ...database.TableStart) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, start := range starts {
		q.starts = slices.DeleteFunc(q.starts, func(s database.TableStart) bool { return s.Table == start.Table })
		q.starts = append(q.starts, start)
	}
}

// Take removes and returns the pending starts.
func (q *Starts) Take() []database.TableStart {
	q.mu.Lock()
	defer q.mu.Unlock()
	starts := q.starts
	q.starts = nil
	return starts
}
