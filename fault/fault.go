// Package fault defines the error that requires an operator to act.
//
// outboxd uses plain wrapped errors for temporary failures, such as a lost connection, and retries them indefinitely.
// An *Error is unrecoverable without help. It normally ends the process with an exit code, a stable error code, a
// description and a fix. Sources and sinks written outside this module return it for the same purpose.
//
// What an error tells the operator is its [Advice]. That is shown as it was written: no code splits a sentence, or looks
// for a command in it.
package fault

import (
	"errors"
	"fmt"
)

// Exit codes of the process. They are stable across releases.
const (
	ExitOK       = 0 // clean stop
	ExitFailure  = 1 // unexpected failure, or an incomplete drain
	ExitConfig   = 2 // invalid configuration, or a server rejected it at startup
	ExitPosition = 3 // the saved position is lost, diverged, foreign or unreadable
	ExitRefused  = 4 // an event was rejected and the policy is to stop
)

// Error codes. They are stable across releases, and each has a section in docs/reference/errors.md.
const (
	CodeConfig               = "config_invalid"        // a setting is invalid
	CodeAccessDenied         = "access_denied"         // authentication failed
	CodeGrantMissing         = "grant_missing"         // a privilege or ACL is missing
	CodeTableMissing         = "table_missing"         // an outbox table does not exist
	CodeTableUnusable        = "table_unusable"        // the columns do not match the mapping, or it is not a table
	CodeServerSetting        = "server_setting"        // a server setting prevents safe operation
	CodeNameTaken            = "name_taken"            // the slot or publication belongs to another consumer
	CodeServerID             = "server_id_taken"       // another replica uses the same server id
	CodeStartChoice          = "start_choice_needed"   // the tables contain rows at the first start
	CodeSnapshotOrder        = "snapshot_order_needed" // the row order for a snapshot is unknown
	CodeSetupNeeded          = "setup_needed"          // an object is missing and automatic setup is off
	CodePositionLost         = "position_lost"         // the log no longer contains the saved position
	CodePublicationLost      = "publication_lost"      // the slot's publication was dropped or changed
	CodeForeign              = "foreign"               // the position belongs to another server or connector
	CodeDiverged             = "diverged"              // the server's history forked before the saved position
	CodeCheckpointUnreadable = "checkpoint_unreadable" // the stored checkpoint is corrupt
	CodeSchemaUnknown        = "schema_unknown"        // neither the log nor the catalog can name a row's columns
	CodeSchemaUnavailable    = "schema_unavailable"    // the Schema Registry is unreadable, or lacks a needed schema
	CodeEventRefused         = "event_refused"         // an event was rejected
	CodeStatementLogged      = "statement_logged"      // an insert was logged as a statement, without its rows
	CodeLeaseHeld            = "lease_held"            // the command cannot run while an instance is active
	CodeWrongState           = "wrong_state"           // the running instance's state does not allow the command
	CodeDrainIncomplete      = "drain_incomplete"      // stopped before every event was acknowledged
	CodeStartTimeout         = "start_timeout"         // a server was unreachable for OUTBOXD_START_TIMEOUT
	CodeNotReached           = "not_reached"           // a command got no response from a server
	CodeVerifyDiffers        = "verify_differs"        // verify found differences, or purge found events missing
	CodeVerifyUndecided      = "verify_undecided"      // verify found no differences but could not check every event
	CodeUnfinished           = "operation_unfinished"  // a recovery or a teardown must be run again
	CodeDecisionNeeded       = "decision_needed"       // a command cannot prove that it is safe, and needs a flag
	CodeReplayIncomplete     = "replay_incomplete"     // replay did not send everything that was requested
	CodeUnexpected           = "unexpected"            // any other failure
)

// Error is a failure that retrying does not fix.
// Its text appears verbatim in logs and /status, so it must contain no secret and no payload.
type Error struct {
	Code string // one of the Code constants
	Exit int    // one of the Exit constants
	Advice
	Err error // cause, may be nil
}

func (e *Error) Error() string {
	s := e.Code + ": " + e.Summary()
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

func (e *Error) Unwrap() error { return e.Err }

// Add adds parts to the error's advice, after those that it has.
func (e *Error) Add(parts ...Advice) { e.Advice = Join(e.Advice, Join(parts...)) }

// SetFix replaces the error's steps. Any details of parts are added to its own.
func (e *Error) SetFix(parts ...Advice) {
	e.Fix = nil
	e.Add(parts...)
}

// New returns an Error. found is a clause that says what happened. cause may be nil.
func New(code string, exit int, cause error, found string, parts ...Advice) *Error {
	e := &Error{Code: code, Exit: exit, Advice: Join(parts...), Err: cause}
	e.Found = found
	return e
}

// Config is short for New with ExitConfig and a fix of plain sentences: an Error about a setting of outboxd or of a
// server. found and args are formatted as by fmt.Sprintf.
func Config(code, fix string, cause error, found string, args ...any) *Error {
	return New(code, ExitConfig, cause, fmt.Sprintf(found, args...), Text(fix))
}

// Position is like Config, and says that the connector cannot continue from its saved position.
func Position(code, fix string, cause error, found string, args ...any) *Error {
	return New(code, ExitPosition, cause, fmt.Sprintf(found, args...), Text(fix))
}

// Refused is like Config, and says that publishing stopped at a rejected event.
func Refused(fix string, cause error, found string, args ...any) *Error {
	return New(CodeEventRefused, ExitRefused, cause, fmt.Sprintf(found, args...), Text(fix))
}

// As returns the *Error in err's chain, or nil.
func As(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return e
}

// Is reports whether err's chain holds an *Error with that code.
func Is(err error, code string) bool {
	e := As(err)
	return e != nil && e.Code == code
}

// ExitCode returns the process exit code for err.
func ExitCode(err error) int {
	if err == nil {
		return ExitOK
	}
	if e := As(err); e != nil {
		return e.Exit
	}
	return ExitFailure
}
