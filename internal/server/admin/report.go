package admin

import (
	"fmt"
	"time"
)

// The values of Report.State.
const (
	starting = "starting"
	standby  = "standby"
	active   = "active"
	waiting  = "waiting"
	draining = "draining"
	paused   = "paused"
	held     = "held"
	stopped  = "stopped"

	recovering = "recovering"
)

// Report is the connector's state at one moment. It contains no secrets and no payloads.
type Report struct {
	Name    string
	Version string

	State  string
	Since  time.Time
	Holder string // standby: the instance that holds the lease
	Err    error  // why the last session ended; nil once a stream is open again

	ErrFromDatabase bool      // Err concerns the source or the lease
	LeaseLost       bool      // Err is that the lease could not be renewed
	InactiveSince   time.Time // when the instance last stopped being active, a standby or paused, or else started

	KafkaOutage   *Outage   // nil unless no broker responds
	Throttle      *Throttle // nil unless a broker has recently asked the sink for a pause
	FetchThrottle *Throttle // nil unless reading the checkpoint or the dead letters waits for a quota

	Paused        *Paused        // nil unless an operator paused the connector
	PauseWarning  string         // a sentence on what a pause costs the database
	StoppedAt     *RejectedEvent // held: the event that stopped publishing, if any
	RetryAt       time.Time      // held: the time of the next automatic retry
	MaxEventBytes int            // the configured size limit; 0 if there is none

	Positions Positions

	SchemaErr  error          // why the next event cannot be encoded yet; nil unless it waits for a schema
	SourceWait *SourceWait    // why the source holds back what it has received, or nil
	Blocker    string         // what the events in flight are waiting for, if the sink reports it
	BlockerFix string         // what the operator can do about it
	Oldest     *InFlightEvent // the event in flight that reached the sink first, or nil

	InFlightEvents int       // read and not yet acknowledged
	InFlightBytes  int64     // their keys, values and headers, or the memory of their rows if that is larger
	UnsavedEvents  int       // acknowledged and not yet covered by a checkpoint
	OldestCommit   time.Time // of the oldest event in flight; zero if none
	Lag            time.Duration
	CaughtUp       bool

	LastReceived      time.Time // last data from the source, including heartbeats
	LastRead          time.Time // last batch from the source
	BatchPendingSince time.Time // when the batch that has not reached the sink yet was read; zero if none
	LastDelivered     time.Time // last acknowledgement from the sink
	LastSaved         time.Time
	SaveErr           error // of the last save
	WindowFull        bool  // the limit of unsaved events is reached, so reading has stopped

	RetainedBytes      int64     // of log that the database retains for the connector
	SecondsToLimit     *float64  // until the database deletes unread log; nil if there is no limit or it is not approaching
	OldestOpen         string    // the oldest open transaction, which retains log; empty if none is old enough to report
	OldestOpenSince    time.Time // when it began
	RetentionCheckedAt time.Time // when the four fields above were queried; zero if the source does not report them

	Unpublished Unpublished

	ParkedAggregates int      // number of parked entries
	ParkedEvents     int      // number of their events in the dead-letter topic
	Parked           []Parked // the oldest entries

	EventsRead, EventsDelivered, Sessions uint64

	Snapshot *Snapshot // nil unless the initial snapshot is in progress
	Recovery *Recovery // nil unless the state is recovering
}

// Outage is a period in which a server has not responded.
type Outage struct {
	Since time.Time
	Err   error
}

// Throttle is a pause with which a broker enforces a quota.
type Throttle struct {
	Broker string // its address
	Pause  time.Duration
}

// SourceWait describes what the source is waiting for.
type SourceWait struct {
	For, Fix string
	Since    time.Time
}

// Positions are the last positions that were read, acknowledged by the sink, and saved. Each is given in its encoded
// form and as text for people: an LSN, a GTID set, or a binlog file and offset.
type Positions struct {
	Read        string `json:"read"`
	Settled     string `json:"settled"`
	Saved       string `json:"saved"`
	ReadText    string `json:"read_text"`
	SettledText string `json:"settled_text"`
	SavedText   string `json:"saved_text"`
}

// Parked is a group of events that wait in the dead-letter topic.
type Parked struct {
	ID     string    `json:"id,omitempty"` // as the parked commands accept it; empty if it would reveal a hidden key
	Topic  string    `json:"topic"`
	Events int       `json:"events"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// Paused records who paused the connector, and why.
type Paused struct {
	By     string    `json:"by"`
	Reason string    `json:"reason,omitempty"`
	Since  time.Time `json:"since"`
}

// RejectedEvent is the event at which publishing stopped.
type RejectedEvent struct {
	Table       string `json:"table"`
	ID          string `json:"id"`
	Transaction string `json:"transaction"` // empty for a log entry that is not a row
	Row         uint32 `json:"row"`
	Reason      string `json:"reason"`
	Size        int    `json:"size,omitempty"` // of key, value and headers; 0 if unknown
}

// InFlightEvent is an event that the sink has not acknowledged.
type InFlightEvent struct {
	Topic     string    `json:"topic"`
	Partition *int32    `json:"partition,omitempty"` // nil if not yet known
	ID        string    `json:"id"`
	Since     time.Time `json:"since"`
	Tries     int       `json:"tries"` // failed attempts
	Error     string    `json:"error,omitempty"`
}

func (e *InFlightEvent) String() string {
	destination := e.Topic
	if e.Partition != nil {
		destination = fmt.Sprintf("%s/%d", e.Topic, *e.Partition)
	}
	text := fmt.Sprintf("the oldest is event %.100q for %s, %s", e.ID, destination, plural(e.Tries, "failed attempt"))
	if e.Error != "" {
		text += ", last error: " + oneLine(e.Error)
	}
	return text
}

// Snapshot is the progress of the initial snapshot.
type Snapshot struct {
	Table    string    `json:"table"` // being read
	Rows     int64     `json:"rows"`  // read so far
	Estimate int64     `json:"rows_estimate"`
	Since    time.Time `json:"since"` // when this process began reading
}
