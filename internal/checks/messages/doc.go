// Package messages finds the faults in the source, and keeps their text, as a terminal shows it, in one golden file
// per error code. Read the difference after a change:
//
//	go test ./internal/checks/messages -update
//
// A part that only a running program knows appears as <name>. Where the source chooses between texts, one is shown.
// What is appended to a fault after its creation is not.
package messages
