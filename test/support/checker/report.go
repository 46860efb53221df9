package checker

import (
	"fmt"
	"strings"
	"testing"
)

// Report is the result of Check.
type Report struct {
	Committed int // events in the database
	Records   int // records in the topics
	Delivered int // events with at least one record

	Missing        Finding // committed, but not in Kafka
	Phantom        Finding // in Kafka, but not committed
	Duplicates     Finding // additional copies of an event
	Inversions     Finding // violations of the order within a key
	WrongBytes     Finding // key, value or headers differ from the row
	WrongPartition Finding // not in the partition that the Java client would choose
	InvalidInput   Finding // the test's own rows have duplicate IDs or sequence numbers
}

// Finding counts the occurrences of one kind of problem and keeps the first few.
type Finding struct {
	Count    int
	Examples []string // at most 20
}

const maxExamples = 20

func (f *Finding) add(format string, args ...any) {
	f.Count++
	if len(f.Examples) < maxExamples {
		f.Examples = append(f.Examples, fmt.Sprintf(format, args...))
	}
}

// OK reports whether there are no findings other than duplicates.
func (r *Report) OK() bool {
	for _, f := range r.violations() {
		if f.Count > 0 {
			return false
		}
	}
	return true
}

type namedFinding struct {
	name string
	Finding
}

func (r *Report) violations() []namedFinding {
	return []namedFinding{
		{"missing", r.Missing},
		{"phantom", r.Phantom},
		{"inversions", r.Inversions},
		{"wrong bytes", r.WrongBytes},
		{"wrong partition", r.WrongPartition},
		{"invalid input", r.InvalidInput},
	}
}

// String returns a table of counts followed by the examples.
func (r *Report) String() string {
	all := append(r.violations(), namedFinding{"duplicates", r.Duplicates})
	var head, row, cases strings.Builder
	cell := func(name string, n int) {
		fmt.Fprintf(&head, " %s |", name)
		fmt.Fprintf(&row, " %*d |", len(name), n)
	}
	cell("committed", r.Committed)
	cell("records", r.Records)
	cell("delivered", r.Delivered)
	for _, f := range all {
		cell(f.name, f.Count)
		for _, e := range f.Examples {
			fmt.Fprintf(&cases, "\n  %s: %s", f.name, e)
		}
		if more := f.Count - len(f.Examples); more > 0 {
			fmt.Fprintf(&cases, "\n  %s: and %d more", f.name, more)
		}
	}
	return "|" + head.String() + "\n|" + row.String() + cases.String()
}

// Summary returns the counts on one line.
func (r *Report) Summary() string {
	return fmt.Sprintf("produced %d, missing %d, phantom %d, duplicates %d, inverted %d, wrong bytes %d, wrong partition %d",
		r.Committed, r.Missing.Count, r.Phantom.Count, r.Duplicates.Count,
		r.Inversions.Count, r.WrongBytes.Count, r.WrongPartition.Count)
}

// Require fails the test unless the report is OK and has at most maxDuplicates duplicates.
func Require(t testing.TB, r *Report, maxDuplicates int) {
	t.Helper()
	if r.Committed == 0 {
		t.Errorf("nothing was committed: the check proves nothing")
	}
	if !r.OK() {
		t.Errorf("the topics do not match the table:\n%s", r)
	}
	if r.Duplicates.Count > maxDuplicates {
		t.Errorf("%d duplicates, want at most %d:\n%s", r.Duplicates.Count, maxDuplicates, r)
	}
}
