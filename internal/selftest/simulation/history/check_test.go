package history

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// parse builds a history from words such as c1 (commit #1) and r1 (its record). All rows have one key, except #9.
// Process a writes until the word "b". A record is late after the suffix "!", and altered after "?".
// A transaction continues after a commit with "+".
func parse(script string) *History {
	kinds := map[byte]Kind{'c': Commit, 'r': Record, 'l': Letter, 'p': Purge, 'x': Excuse, 'a': Repeat, 'I': Interrupt, 'L': LogLoss, 'R': Recovery, 'N': Renew, 'B': SplitBrain, 'S': LostStop, 'F': FaultsEnded, 'C': CaughtUp, 'U': Unexpected}
	h, process := &History{MaxDuplicates: 2}, "a"
	h.Events = []Event{{Kind: Renew, Process: "a"}, {Kind: Renew, Process: "b"}}
	var start time.Duration
	for i, word := range strings.Fields(script) {
		switch word {
		case "once":
			h.ExactlyOnce = true
		case "later":
			start += leaseValidity
		case "wait": // for two thirds of maxLockout, in which the process could publish
			for range 40 {
				start += time.Second
				h.Events = append(h.Events, Event{At: start, Kind: CouldPublish, Process: process})
			}
		case "b":
			process = word
		default:
			at := start + time.Duration(i)
			e := Event{At: at, Sent: at, Left: at, Kind: kinds[word[0]], Process: process, ID: strings.TrimRight(word[1:], "!?+"), MidTx: strings.HasSuffix(word, "+"), Topic: "t", Key: "k", Late: strings.HasSuffix(word, "!")}
			if e.ID == "9" {
				e.Key = "other"
			}
			if strings.HasSuffix(word, "?") {
				e.Value = "altered"
			}
			h.Events = append(h.Events, e)
		}
	}
	return h
}

//nolint:dupword // a repeated word in a script is a duplicate record
func TestCheck(t *testing.T) {
	for _, test := range []struct {
		name, script string
		want         Property
	}{
		{"clean run", "c1 c2 r1 r2 p1 F C", ""},
		{"keys are independent", "c1 c9 r9 r1 F C", ""},
		{"missing row", "c1 c2 r1 F C", NoLoss},
		{"a letter is not a delivery", "c1 l1 F C", NoLoss},
		{"excused row", "c1 c2 x1 r2 F C", ""},
		{"record without a row", "r1 F C", NoPhantom},
		{"record before its commit", "r1 c1 r1 F C", NoPhantom},
		{"altered record", "c1 r1? r1 F C", NoPhantom},
		{"first copies swapped", "c1 c2 r2 I r1 r2 F C", Order},
		{"first copies swapped by a late request", "c1 c2 r2! r1 F C", Order},
		{"replayed sequence", "c1 c2 r1 r2 I b r1 r2 F C", ""},
		{"replay with a hole", "c1 c2 c3 r1 r2 r3 I r1 r3 F C", Order},
		{"replay that stops early", "c1 c2 r1 r2 I r1 F C", Order},
		{"replay cut short by a recovery", "c1 c2 c3 r1 r2 I r1 R r3 F C", ""},
		{"first copies swapped by a recovery", "c1 c2 r2 R r1 F C", Order},
		{"replay of letters cut short by a recovery", "c1 c2 l1 l2 I l1 R r1 r2 r1 F C", ""},
		{"late duplicate", "c1 c2 I r1 r2 I r1! F C", ""},
		{"duplicate of a process that wakes without its lease", "c1 r1 b B r1! F C", ""},
		{"late duplicate of a process that knows of its loss", "c1 r1 b r1! F C", DuplicateBound},
		{"duplicate without a cause", "c1 r1 r1 F C", DuplicateBound},
		{"cause before the first copy", "c1 I r1 r1 F C", DuplicateBound},
		{"cause in another process", "c1 r1 b I r1 F C", DuplicateBound},
		{"transaction continued by another process", "c1+ c2 r1 b I r1 r2 F C", ""},
		{"two duplicates with one cause", "c1 r1 I r1 r1 F C", DuplicateBound},
		{"too many duplicates", "c1 c2 c3 r1 r2 r3 I r1 r2 r3 F C", DuplicateBound},
		{"duplicated letter", "c1 l1 I b l1 r1 r1 F C", ""},
		{"letter released twice", "c1 l1 r1 r1 F C", DuplicateBound},
		{"repeated on request", "once c1 l1 a1 l1 r1 r1 F C", ""},
		{"repeated more often than requested", "once c1 r1 a1 r1 r1 F C", DuplicateBound},
		{"duplicate with exactly-once", "once c1 r1 I r1 F C", DuplicateBound},
		{"purged before delivery", "c1 p1 r1 F C", SafePurge},
		{"purged while parked", "c1 l1 p1 r1 F C", SafePurge},
		{"purged although skipped", "c1 x1 p1 F C", SafePurge},
		{"renewed lease", "c1 later N r1 F C", ""},
		{"expired lease", "c1 later r1 N F C", OnePublisher},
		{"never caught up", "c1 r1 C F", Progress},
		{"standby that is locked out", "c1 F wait wait N r1 C", Progress},
		{"progress between two waits", "c1 c2 F wait N r1 wait N r2 C", ""},
		{"no instance could publish for long enough", "c1 F wait b wait N r1 C", ""},
		{"stop after log loss", "L S F C", ""},
		{"stop without log loss", "S F C", Progress},
		{"unexpected failure", "U F C", Progress},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := Check(parse(test.script))
			if (len(got) == 0) != (test.want == "") || slices.ContainsFunc(got, func(v Violation) bool { return v.Property != test.want }) {
				t.Errorf("violations %v, want only %q", got, test.want)
			}
		})
	}
}
