// Package ops has the entries of the commands that act on a connector's servers, each in a file of its name.
//
// [Verify], [Recover], [Replay], [Purge] and [Teardown] hand the parts that they need to their package in
// internal/accounting. [Setup], [List] and the methods of [Editor] do their work here. Package check is `outboxd check`.
package ops
