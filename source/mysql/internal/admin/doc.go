// Package admin has the source's side of the operator's commands, with a type for each job. No event passes through it.
//
//   - [Checker] runs the preflight checks, for `outboxd check` and `outboxd setup`.
//   - [OwnerCheck] keeps a connector from using another's checkpoint.
//   - [Locator] turns what an operator has typed into a position, for `outboxd checkpoint set`.
//   - [Restarter] replaces a lost position, and [Tenants] says which tenants that can cover, for `outboxd recover`.
//   - [Maintainer] opens the sessions that purge and mark rows.
//   - [Coordinates] hands a position over to another binlog reader.
//
// The server keeps no state for a connector, so none of them creates or removes anything there. The positions that they
// return take effect when the caller saves them.
package admin
