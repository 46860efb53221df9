package spill

import (
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
)

// fileError is a failure of the file system. It is no fault, so that a running instance can retry.
type fileError struct {
	action string
	err    error
}

func (e fileError) Error() string { return e.action + ": " + e.err.Error() }

func (e fileError) Unwrap() error { return e.err }

// Explain returns the fault for a command that failed because of its temporary files, even if err blames the server
// that was being read at the time. It returns any other error unchanged. dir is the value of --temp-dir.
func Explain(err error, dir string) error {
	failure, ok := errors.AsType[fileError](err)
	if !ok {
		return err
	}
	return message.Failure(fault.CodeUnexpected, failure, "the temporary files cannot be used", Fix(dir))
}

// Fix says how to choose another directory. dir is the value of --temp-dir.
func Fix(dir string) advice.Advice {
	if dir != "" {
		return advice.Do("Pass --temp-dir with a writable directory that has room, and try again.")
	}
	return advice.Do("Set TMPDIR to a writable directory that has room, and try again.")
}
