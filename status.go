package outboxd

import (
	"time"

	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
)

// State is what a connector is doing.
type State string

// The states of a connector, as `outboxd status` and /status name them.
const (
	Starting State = "starting" // acquiring the lease, loading the checkpoint and connecting
	Standby  State = "standby"  // another instance holds the lease
	Active   State = "active"   // reading and publishing
	Waiting  State = "waiting"  // about to retry after a temporary failure
	Draining State = "draining" // stopping; waiting for the events in flight
	Paused   State = "paused"   // paused by an operator
	Held     State = "held"     // stopped by an error and retrying periodically, because OUTBOXD_ON_STOP is hold
	Stopped  State = "stopped"  // Run has ended

	Recovering State = "recovering" // replacing a lost position, because OUTBOXD_ON_LOST_POSITION is recover
)

// Status is a consistent snapshot of a connector. It contains no secret and no payload.
type Status struct {
	State State
	Since time.Time // when State began
	Err   error     // the latest failure; nil once the connector is streaming again

	Checkpoint     source.Position // the saved position, encoded; empty until one is loaded or saved
	CheckpointText string          // the same as an LSN, a GTID set, or a binlog file and offset

	CaughtUp bool          // every committed event is delivered
	Lag      time.Duration // age of the oldest event that is not delivered

	EventsRead      uint64 // since New
	EventsDelivered uint64 // since New
	EventsInFlight  int    // read and not yet acknowledged by the sink
	EventsParked    int    // waiting in the dead-letter topic
}

// Status returns the connector's current status. It does not block.
func (c *Connector) Status() Status {
	s := c.app.Status()
	if r := c.result.Load(); r != nil { // Run can fail before the engine starts
		s.State = pipeline.Stopped
		s.Since = r.at
		s.Err = r.err
	}
	return Status{
		State:           State(s.State),
		Since:           s.Since,
		Err:             s.Err,
		Checkpoint:      s.Saved,
		CheckpointText:  wiring.DescribePosition(s.Saved),
		CaughtUp:        s.CaughtUp,
		Lag:             s.Lag(time.Now()),
		EventsRead:      s.EventsRead,
		EventsDelivered: s.EventsDelivered,
		EventsInFlight:  s.InFlightEvents,
		EventsParked:    s.ParkedEvents + s.DelayedEvents,
	}
}
