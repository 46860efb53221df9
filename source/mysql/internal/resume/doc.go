// Package resume decides whether a stream can continue from a stored position without missing a row.
//
// [position.Validator] compares a position with the server's binlog. [Validator] adds what depends on the connector:
//
//   - The server's binlog filters must let its tables through, and must have done so since the position.
//   - The position must be a transaction boundary of this very binlog. A stream finds that out from its first events,
//     and [Validator.ValidateAndProbe] does so with a short dump.
//   - OUTBOXD_TABLES may list a renamed table under its new name. Treating that as one removed and one added table
//     would skip its unread events, so the position is made to follow the rename.
package resume
