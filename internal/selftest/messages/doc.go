// Package messages lets a developer review the error messages for operators. It finds each place in the Go source that
// creates a fault.Error, and keeps the text, as a terminal shows it, in one golden file per error code. After changing
// a message, update the files and read the difference:
//
//	go test ./internal/selftest/messages -update
//
// A part that only a running program knows appears as <name>. Where the source chooses between texts, one is shown.
// Text that is appended to an error after its creation is not shown.
package messages
