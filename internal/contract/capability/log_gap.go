package capability

import "github.com/outboxd/outboxd/source"

// LogGapError wraps a fault of Source.Open about a valid position after which the log lacks rows. The server will show
// no trace of that once the cause is repaired, so the engine saves it in the checkpoint before it reports the fault.
type LogGapError struct {
	Err error
	// Mark returns a position with a mark of the gap. The source refuses to continue from such a position.
	Mark func(source.Position) source.Position
}

func (e *LogGapError) Error() string { return e.Err.Error() }
func (e *LogGapError) Unwrap() error { return e.Err }
