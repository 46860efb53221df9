// Package preflight is the common form of what `outboxd check` finds.
package preflight

import "github.com/outboxd/outboxd/fault"

// Status of one check.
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
	ID     string   `json:"id"`            // stable, dotted: pg.wal_level
	Found  string   `json:"found"`         // what the server says; no secret
	Fix    []string `json:"fix,omitempty"` // statements or settings that mend it
}

// Failed is the result of a check that ended with err, and what mends it where err knows that.
func Failed(id string, err error) Result {
	r := Result{Status: Fail, ID: id, Found: err.Error()}
	if f := fault.As(err); f != nil && f.Fix != "" {
		r.Fix = []string{f.Fix}
	}
	return r
}

// Results are those of several checks.
type Results []Result

// Add tells what was found, or err, and reports whether all is well.
func (all *Results) Add(id, found string, err error) bool {
	r := Result{Status: OK, ID: id, Found: found}
	if err != nil {
		r = Failed(id, err)
	}
	*all = append(*all, r)
	return err == nil
}
