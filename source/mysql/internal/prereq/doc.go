// Package prereq tests what outboxd requires of the server and the tables. A start and `outboxd check` share these
// tests, so that the check predicts the start.
//
// A named table that fails them stops the connector. A tenant that appears later only waits, while the others are
// published, so tenants have an [Examiner], which the stream calls again and again.
//
// The functions whose names begin with Require return a fault. Those that begin with Check return preflight results.
package prereq
