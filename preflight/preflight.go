// Package preflight defines the results that `outboxd check` reports.
package preflight

import (
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
)

// Status is the outcome of one check.
type Status string

// The three outcomes. Only Fail makes `outboxd check` exit with 2.
const (
	OK   Status = "OK"
	Warn Status = "WARN"
	Fail Status = "FAIL"
)

// Result is one line of `outboxd check`.
type Result struct {
	Status Status   `json:"status"`
	ID     string   `json:"id"`            // stable and dotted, such as pg.wal_level
	Found  string   `json:"found"`         // what the check found; contains no secret
	Fix    []string `json:"fix,omitempty"` // statements, commands or settings that fix it

	// Advice has Fix as steps. Its type is internal; other programs leave it nil.
	Advice *advice.Advice `json:"-"`
	// Err is what was found as an error, in which fault.As looks for a code. It may be nil; only Status is the outcome.
	Err error `json:"-"`
}

// adviser is a temporary error that knows what to do if it persists.
type adviser interface {
	error
	Advice() string
}

// Failed returns the result of a check that ended with err, including the fix if err is a *fault.Error.
func Failed(id string, err error) Result {
	r := Result{Status: Fail, ID: id, Found: err.Error(), Err: err}
	if temporary, ok := errors.AsType[adviser](err); ok {
		r.Fix = []string{temporary.Advice()}
	}
	if f := fault.As(err); f != nil && f.Fix != "" {
		r.Fix, r.Advice = []string{f.Fix}, new(message.Fix(f))
	}
	return r
}

// Results collects the results of several checks.
type Results []Result

// Add appends a passed check, or a failed one if err is not nil. It reports whether the check passed.
func (all *Results) Add(id, found string, err error) bool {
	r := Result{Status: OK, ID: id, Found: found}
	if err != nil {
		r = Failed(id, err)
	}
	*all = append(*all, r)
	return err == nil
}
