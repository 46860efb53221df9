package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/outboxd/outboxd/internal/accounting/compare"
)

// How many examples verify prints: with --json in all, and for a person of each kind.
const (
	shownExamples  = 20
	listedExamples = 10
)

// kindsByUrgency has every kind of finding.
var kindsByUrgency = []compare.Kind{
	compare.Missing, compare.Undecided, compare.Altered, compare.OutOfOrder, compare.Duplicate, compare.Suspect,
	compare.Rejected, compare.Parked, compare.Pending, compare.Skipped, compare.Extra, compare.Expired, compare.Compacted,
}

// examples keeps the findings of each kind that have the lowest ids, and writes all of them to a file.
type examples struct {
	first map[compare.Kind][]compare.Finding // sorted
	path  string                             // --out; may be empty
	out   *json.Encoder                      // writes to path
}

// collect calls run, a comparison that passes its findings to x.add. They replace those of an earlier comparison.
func (x *examples) collect(run func() (compare.Report, error)) (compare.Report, error) {
	x.first = map[compare.Kind][]compare.Finding{}
	if x.path == "" {
		return run()
	}
	file, err := os.OpenFile(x.path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return compare.Report{}, usageError("verify: --out: %v", err)
	}
	w := bufio.NewWriter(escaped(file))
	x.out = json.NewEncoder(w)
	report, err := run()
	return report, errors.Join(err, w.Flush(), file.Close())
}

// shown returns the examples for --json, differences first.
func (x *examples) shown() (all []compare.Finding) {
	for _, kind := range kindsByUrgency {
		all = append(all, x.first[kind]...)
	}
	return all[:min(len(all), shownExamples)]
}

func (x *examples) add(e compare.Finding) error {
	kept := x.first[e.Kind]
	if at, _ := slices.BinarySearchFunc(kept, e, byEventID); at < shownExamples {
		x.first[e.Kind] = slices.Insert(kept[:min(len(kept), shownExamples-1)], at, e)
	}
	if x.out == nil {
		return nil
	}
	if err := x.out.Encode(e); err != nil {
		return fmt.Errorf("write an example: %w", err)
	}
	return nil
}

// byEventID orders natural numbers by their value, and other ids of one length by their text.
func byEventID(a, b compare.Finding) int {
	return cmp.Or(cmp.Compare(len(a.ID), len(b.ID)), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Offset, b.Offset))
}
