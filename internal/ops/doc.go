// Package ops has the entry of each command that works without a running instance, in a file of the command's name.
//
// [Verify], [Recover], [Replay], [Purge] and [Teardown] take what they need from a wiring.Parts, and hand it to their
// package in internal/accounting. [Setup], [List] and the methods of [Editor] do their work here. `outboxd check` has
// a package of its own, check.
package ops
