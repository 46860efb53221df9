package spill

import (
	"cmp"
	"errors"
	"os"

	"github.com/outboxd/outboxd/fault"
)

// fileError is a failure of the file system. It is no fault, so that a running instance can retry.
type fileError struct {
	action string
	err    error
}

func (e fileError) Error() string { return e.action + ": " + e.err.Error() }

func (e fileError) Unwrap() error { return e.err }

// IsLocal tells command.Unreachable that no server is to blame.
func (fileError) IsLocal() {}

// Explain returns the fault for a command that failed because of its temporary files, even if err blames the server
// that was being read at the time. It returns any other error unchanged. dir is the value of --temp-dir.
func Explain(err error, dir string) error {
	if failure := Failure(err, dir); failure != nil {
		return failure
	}
	return err
}

// Failure is Explain for a caller that treats other errors itself. It returns nil for those.
func Failure(err error, dir string) *fault.Error {
	failure, ok := errors.AsType[fileError](err)
	if !ok {
		return nil
	}
	// The files fill up while the tables are read, so the number of rows is not known yet.
	return fault.New(fault.CodeUnexpected, fault.ExitFailure, failure, "the temporary files in "+Dir(dir)+" cannot be used",
		fault.Detail("They need 200 to 300 bytes for each row that is compared, or up to 3 GB for 10 million, and more with schemas."),
		Fix(dir))
}

// Dir returns the directory for temporary files. dir is the value of --temp-dir.
func Dir(dir string) string { return cmp.Or(dir, os.TempDir()) }

// Fix says how to choose another directory. dir is the value of --temp-dir.
func Fix(dir string) fault.Advice {
	if dir != "" {
		return fault.Do("Pass --temp-dir with a writable directory that has room, and try again.")
	}
	return fault.Do("Set TMPDIR to a writable directory that has room, and try again.")
}
