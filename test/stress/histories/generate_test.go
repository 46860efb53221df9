package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// step is one action of the application, the operator or their surroundings.
type step struct {
	kind      *stepKind
	connector int    // an index, or allConnectors
	seed      uint64 // for the step's own choices, so that removing a step does not change the others
}

// allConnectors plays a step on each connector in turn, with the same choices.
const allConnectors = -1

func (s step) String() string { return s.kind.name }

type stepKind struct {
	name    string
	enabled int // the percentage of histories that may have it
	weight  int // within those
	play    func(*connector, *rand.Rand)
}

var stepKinds = []*stepKind{
	{"write", 100, 6, (*connector).write},
	{"long transaction", 30, 3, (*connector).longTransaction},
	{"long read", 25, 3, (*connector).longRead},
	{"tidy", 100, 1, (*connector).tidy},
	{"oversized event", 40, 4, (*connector).writeOversized},
	{"truncate", 20, 3, (*connector).truncate},
	{"DDL", 25, 2, (*connector).alter},
	{"table swap", 15, 3, (*connector).swap},
	{"rows that bypass the log", 20, 3, (*connector).bypassLog},

	{"time passes", 50, 2, (*connector).timePasses},
	{"retention", 60, 5, (*connector).expire},
	{"lost log", 70, 5, (*connector).loseLog},
	{"stop", 60, 3, (*connector).stopStep},
	{"kill", 35, 3, (*connector).killStep},
	{"late save", 25, 3, (*connector).lateSaveStep},
	{"restart loop", 25, 2, (*connector).restartLoop},

	{"repair", 100, 2, (*connector).repairStep},
	{"verify", 70, 3, (*connector).verifyStep},
	{"purge", 55, 3, (*connector).purgeStep},
	{"replay", 35, 3, (*connector).replayStep},
	{"recover", 20, 2, (*connector).recoverStep},
	{"parked", 40, 2, (*connector).parkedStep},
	{"pause", 15, 2, (*connector).pauseStep},
	{"checkpoint set", 25, 3, (*connector).setCheckpoint},
	{"checkpoint copy", 10, 2, (*connector).moveCheckpoint},
	{"checkpoint delete", 5, 2, (*connector).deleteCheckpoint},
	{"setting", 25, 2, (*connector).changeSetting},
	{"teardown", 15, 2, (*connector).teardownStep},
	{"inspect", 15, 2, (*connector).inspect},
}

var competingWriters = &stepKind{name: "competing writers", play: (*connector).compete}

// mistakeStream is a random stream that gives the fixed seeds every mistake.
const mistakeStream = 2105

// generate returns the history of a seed. Each history draws on a random subset of the kinds of steps, because a few
// kinds that recur reach deeper states than all kinds once.
func generate(seed uint64) (world, []step) {
	r := rand.New(rand.NewPCG(seed, 0))
	w := newWorld(seed, r)
	var deck []*stepKind
	for _, kind := range stepKinds {
		// Parking needs something to park.
		needed := w.onReject == "dead-letter" && kind.name == "oversized event"
		if chance(r, kind.enabled) || (needed && chance(r, 70)) {
			for range kind.weight {
				deck = append(deck, kind)
			}
		}
	}
	steps := make([]step, 5+r.IntN(8))
	for i := range steps {
		steps[i] = step{kind: pick(r, deck...), connector: r.IntN(w.connectors), seed: r.Uint64()}
		if steps[i].kind.name == "write" || steps[i].kind.name == "oversized event" || chance(r, 20) {
			steps[i].connector = allConnectors // ids that advance together collide most
		}
	}
	if chance(r, 25) {
		steps = slices.Insert(steps, r.IntN(len(steps)), step{kind: competingWriters, connector: allConnectors, seed: r.Uint64()})
	}
	if w.unattended {
		steps = withLosses(steps, w, r)
	}
	steps = withUpdates(steps, w, rand.New(rand.NewPCG(seed, 5)))
	steps = withChanges(steps, w, rand.New(rand.NewPCG(seed, 6)))
	return withMistakes(w, steps, rand.New(rand.NewPCG(seed, mistakeStream)))
}

// describeHistory returns the text that -match is applied to.
func describeHistory(w world, steps []step) string { return fmt.Sprint(w, steps) }
