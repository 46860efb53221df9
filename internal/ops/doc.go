// Package ops implements the operator commands that work without a running instance:
//
//   - [Setup] creates what a start needs.
//   - [Editor] changes the checkpoint under the lease, and [ShowCheckpoint] and [List] read checkpoints without it.
//   - [Purge] connects package purge to a configuration.
//
// `outboxd check` has a package of its own, below this one.
package ops
