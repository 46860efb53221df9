package simulation

import (
	"math/rand/v2"
	"time"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source"
)

// Limits of a transaction, and of a batch from the log.
const (
	maxTxRows    = 5
	maxBatchRows = 6
)

// scenario is the settings and the mix of faults of one history. Each fault is off in many scenarios, because a fault
// that is always on hides the states that only its absence leads to.
type scenario struct {
	ExactlyOnce, Hold, PurgeWorker bool
	Start                          source.Start
	OnReject                       parking.Policy
	Instances                      int
	BufferEvents, MaxUnsaved       int
	SaveInterval                   time.Duration

	ExistingRows, Transactions int
	BadRows                    float64 // the share of rows that are rejected
	MissingTopic               bool

	// The chance of each fault at one step of a process.
	Crash, Freeze, Failure, Delay float64
	// Focus is an operation at which those faults are far more likely, so that rare operations get their share.
	Focus operation
	// Incidents happen at random times.
	Incidents []incident
}

// faultyTime is how long rows are written and faults are injected.
const faultyTime = 30 * time.Second

func newScenario(seed uint64) scenario {
	d := dice{*rand.NewPCG(seed, 0)}
	s := scenario{
		ExactlyOnce: d.chance(0.5), Hold: d.chance(0.5), PurgeWorker: d.chance(0.4),
		Start:     pick(&d, source.StartNow, source.StartSnapshot),
		OnReject:  pick(&d, parking.Park, parking.Park, parking.Park, parking.Stop, parking.Skip),
		Instances: pick(&d, 1, 2), BufferEvents: pick(&d, 4, 8, 100), MaxUnsaved: pick(&d, 4, 8, 100),
		SaveInterval: pick(&d, 200*time.Millisecond, time.Second, 5*time.Second),

		ExistingRows: pick(&d, 0, 4, 12), Transactions: pick(&d, 8, 16, 32),
		BadRows: pick(&d, 0, 0.05, 0.15), MissingTopic: d.chance(0.15),

		Crash: pick(&d, 0, 0.001, 0.005), Freeze: pick(&d, 0, 0, 0.002), Failure: pick(&d, 0, 0.01, 0.05), Delay: pick(&d, 0, 0.01, 0.05),
		Focus: pick(&d, operations...),
	}
	for range d.below(5) {
		s.Incidents = append(s.Incidents, pick(&d, incidents...))
	}
	if d.chance(0.2) {
		s.Incidents = append(s.Incidents, recoverRequested)
	}
	if s.Focus == opRestart { // only this incident leads to it
		s.Incidents = append(s.Incidents, slotDropped)
	}
	return s
}

// dice makes random choices.
type dice struct{ rand.PCG }

func (d *dice) below(n int) int       { return int(d.Uint64() % uint64(n)) }
func (d *dice) chance(p float64) bool { return float64(d.Uint64()>>11) < p*(1<<53) }

// between has a resolution of a nanosecond, so that two timers almost never fire together.
func (d *dice) between(least, most time.Duration) time.Duration {
	return least + time.Duration(d.Uint64()%uint64(most-least))
}

func pick[T any](d *dice, choices ...T) T { return choices[d.below(len(choices))] }
