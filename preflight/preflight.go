// Package preflight defines the result of a check, as `outboxd check` reports it and a running instance logs it.
package preflight

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// Status is the outcome of one check.
type Status string

// The three outcomes. Only StatusFail makes `outboxd check` exit with 2.
const (
	StatusOK   Status = "OK"
	StatusWarn Status = "WARN"
	StatusFail Status = "FAIL"
)

// Result is one line of `outboxd check`.
type Result struct {
	Status Status
	ID     string // stable and dotted, such as pg.wal_level
	Found  string // what the check found; contains no secret
	Fix    fault.Steps
	// Caveat is set if the check has passed with a limit: something could not be examined, or a feature that is off would
	// not work.
	Caveat bool
	// StepsInHelp makes a terminal and the log leave the steps to `outboxd help ID`. The JSON keeps them for scripts.
	StepsInHelp bool
	// Lines, unless it is empty, is Found as a terminal shows it.
	Lines []string
	// Err is what was found as an error, in which fault.As looks for a code. It may be nil; only Status is the outcome.
	Err error

	errSteps int // how many of the first steps are those of Err; see FixLines
}

// New returns a result. The details and the risk of parts follow found.
func New(status Status, id, found string, parts ...fault.Advice) Result {
	r := Result{Status: status, ID: id, Found: found}
	r.Add(parts...)
	return r
}

// OK returns a passed check, which the text of `outboxd check` may shorten to its id.
func OK(id, found string) Result { return New(StatusOK, id, found) }

// Caveat returns a check that passes with a limit. It is always shown in full. Its steps, if any, are tips.
func Caveat(id, found string, parts ...fault.Advice) Result {
	r := New(StatusOK, id, found, parts...)
	r.Caveat = true
	return r
}

// Warn returns a check that found a risk on which someone should act.
func Warn(id, found string, parts ...fault.Advice) Result {
	return New(StatusWarn, id, found, parts...)
}

// Fail returns a failed check.
func Fail(id, found string, parts ...fault.Advice) Result {
	return New(StatusFail, id, found, parts...)
}

// adviser is a temporary error that knows what to do if it persists.
type adviser interface {
	error
	Advice() string
}

// Failed returns the result of a check that ended with err, including the fix if err is a *fault.Error.
func Failed(id string, err error) Result {
	r := Result{Status: StatusFail, ID: id, Found: err.Error(), Err: err}
	if temporary, ok := errors.AsType[adviser](err); ok {
		r.Fix = fault.Text(temporary.Advice()).Fix
	}
	if f := fault.As(err); f != nil && len(f.Fix) > 0 {
		r.Fix, r.errSteps = f.Fix, len(f.Fix)
	}
	return r
}

// Of is Failed with any status, and without the code and the cause of a fault in its text.
func Of(status Status, id string, err error) Result {
	r := Failed(id, err)
	if f := fault.As(err); f != nil {
		r = New(status, id, f.Summary(), f.Fix.Advice())
	}
	r.Status, r.Err = status, err
	return r
}

// Add adds parts to a result, after those that it has.
func (r *Result) Add(parts ...fault.Advice) {
	added := fault.Join(parts...)
	added.Found = r.Found
	r.Found = added.Summary()
	r.Fix = slices.Concat(r.Fix, added.Fix)
}

// SetFix replaces a result's steps. Any details of parts are added to what it has found.
func (r *Result) SetFix(parts ...fault.Advice) {
	r.Fix, r.errSteps = nil, 0
	r.Add(parts...)
}

// IsPlainPass reports whether a check has passed without a caveat or a tip.
func (r Result) IsPlainPass() bool { return r.Status == StatusOK && !r.Caveat && len(r.Fix) == 0 }

// ShownFix returns the steps that a terminal and the log show.
func (r Result) ShownFix() fault.Advice {
	if r.StepsInHelp {
		return fault.Advice{}
	}
	return r.Fix.Advice()
}

// FixLines returns the entries of the JSON key fix. Each step is one, but the steps of a failed check's error share one.
// A command that has no text is an entry by itself, which a script can run.
func (r Result) FixLines() (lines []string) {
	if r.errSteps > 0 {
		lines = append(lines, r.Fix[:r.errSteps].String())
	}
	for _, step := range r.Fix[r.errSteps:] {
		if step.Text != "" {
			lines = append(lines, step.String())
			continue
		}
		for _, command := range step.Commands {
			lines = append(lines, strings.TrimSuffix(command, ";"))
		}
	}
	return lines
}

// MarshalJSONTo writes the result as `outboxd check --json` prints it.
func (r Result) MarshalJSONTo(enc *jsontext.Encoder) error {
	return json.MarshalEncode(enc, JSON{r.Status, r.ID, r.Found, r.FixLines()})
}

// JSON has the keys of a Result.
type JSON struct {
	Status Status   `json:"status"`
	ID     string   `json:"id"`
	Found  string   `json:"found"`
	Fix    []string `json:"fix,omitempty"`
}

type subjectError struct {
	error
	subject string
}

func (e subjectError) Unwrap() error { return e.error }

// About marks an error as the problem of one table or topic. `outboxd check` reports one result for an id and a
// subject, however many of its steps have found the problem.
func About(subject string, err error) error { return subjectError{err, subject} }

// WithSubject is About for a result.
func WithSubject(subject string, r Result) Result {
	r.Err = About(subject, cmp.Or(r.Err, errors.New(r.Found)))
	return r
}

// Subject returns the table or topic that a result is about, or "".
func (r Result) Subject() string {
	e, _ := errors.AsType[subjectError](r.Err)
	return e.subject
}

// Log writes a result as a warning of a running instance.
func Log(log *zap.Logger, r Result) {
	log.Warn(r.Found, zap.String("check", r.ID), zap.Stringer("fix", r.ShownFix()))
}

// LogTo returns Log for one logger.
func LogTo(log *zap.Logger) func(Result) { return func(r Result) { Log(log, r) } }

// Results collects the results of several checks.
type Results []Result

// Add appends a passed check, or a failed one if err is not nil. It reports whether the check passed.
func (all *Results) Add(id, found string, err error) bool {
	r := OK(id, found)
	if err != nil {
		r = Failed(id, err)
	}
	*all = append(*all, r)
	return err == nil
}
