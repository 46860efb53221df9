// Package follow keeps track of which tables a source follows, and from where, as far as that does not depend on the
// database:
//
//   - A [CaptureTracker] has the tables that are not captured yet.
//   - [Starts] queues the reports of the rows that a table's start has left out.
//   - A [Roster] has the problems of the tenants.
//
// An obstacle is something that keeps a tenant from being published, such as a missing column. Each source finds those
// with its own function, the parameter examine, which returns:
//
//	nil              the tenant is usable
//	a *fault.Error   it has an obstacle
//	any other error  the test itself has failed, for example on a broken connection
//
// The Require functions return the first obstacle as an error. The Check functions list all for `outboxd check`.
package follow
