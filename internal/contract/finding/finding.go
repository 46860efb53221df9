// Package finding builds the results of checks from advice, and gives that advice back.
package finding

import (
	"cmp"
	"errors"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/preflight"
)

// OK returns a passed check, which the text of `outboxd check` may shorten to its id.
func OK(id, found string) preflight.Result { return New(preflight.OK, id, found) }

// Caveat returns a check that passes with a limit: something could not be examined, or a feature that is off would not
// work. It is always shown in full. Its steps, if any, are tips.
func Caveat(id, found string, parts ...advice.Advice) preflight.Result {
	r := New(preflight.OK, id, found, parts...)
	r.Advice = new(Fix(r))
	return r
}

// IsPlainPass reports whether a check has passed without a caveat or a tip.
func IsPlainPass(r preflight.Result) bool { return r.Status == preflight.OK && r.Advice == nil }

// Warn returns a check that found a risk on which someone should act.
func Warn(id, found string, parts ...advice.Advice) preflight.Result {
	return New(preflight.Warn, id, found, parts...)
}

// Fail returns a failed check.
func Fail(id, found string, parts ...advice.Advice) preflight.Result {
	return New(preflight.Fail, id, found, parts...)
}

// Of is preflight.Failed with any status, and without the code and the cause of a fault in its text.
func Of(status preflight.Status, id string, err error) preflight.Result {
	r := preflight.Failed(id, err)
	if f := fault.As(err); f != nil {
		r = New(status, id, f.Found, message.Fix(f))
	}
	r.Status, r.Err = status, err
	return r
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
func WithSubject(subject string, r preflight.Result) preflight.Result {
	r.Err = About(subject, cmp.Or(r.Err, errors.New(r.Found)))
	return r
}

// Subject returns the table or topic that a result is about, or "".
func Subject(r preflight.Result) string {
	e, _ := errors.AsType[subjectError](r.Err)
	return e.subject
}

// New returns a result. The details and the risk of parts follow found.
func New(status preflight.Status, id, found string, parts ...advice.Advice) preflight.Result {
	r := preflight.Result{Status: status, ID: id, Found: found}
	Advise(&r, parts...)
	return r
}

// Advise adds parts to a result, after those that it has.
func Advise(r *preflight.Result, parts ...advice.Advice) {
	added := advice.Join(parts...)
	all := advice.Join(Fix(*r), added.Fix())
	added.Headline = r.Found
	r.Found = added.Found()
	for _, step := range added.Steps {
		r.Fix = append(r.Fix, entries(step)...)
	}
	r.Advice = nil
	if len(all.Steps) > 0 {
		r.Advice = &all
	}
}

// entries returns a step as it appears in Result.Fix. There, a command that has no text is an entry by itself, which a
// script can run.
func entries(step advice.Step) (all []string) {
	if step.Text != "" {
		return []string{step.String()}
	}
	for _, command := range step.Commands {
		all = append(all, strings.TrimSuffix(command, ";"))
	}
	return all
}

// Fix returns the steps of a result.
func Fix(r preflight.Result) advice.Advice {
	if r.Advice != nil {
		return r.Advice.Fix()
	}
	var fix advice.Advice
	for _, text := range r.Fix {
		fix.Steps = append(fix.Steps, advice.Step{Text: text})
	}
	return fix
}

// Log writes a result as a warning of a running instance.
func Log(log *zap.Logger, r preflight.Result) {
	log.Warn(r.Found, zap.String("check", r.ID), zap.Stringer("fix", Fix(r)))
}

// LogTo returns Log for one logger.
func LogTo(log *zap.Logger) func(preflight.Result) { return func(r preflight.Result) { Log(log, r) } }

// Fields returns a fault as the fields of a log entry.
func Fields(f *fault.Error) []zap.Field {
	found := strings.TrimPrefix(f.Error(), f.Code+": ")
	return []zap.Field{zap.String("code", f.Code), zap.String("found", found), zap.Stringer("fix", message.Parts(f))}
}
