// Package admin has what an operator's commands do on a PostgreSQL server. Each command is a type, whose fields are the
// parts of the source that it uses:
//
//	Checker     outboxd check: what would stop a start
//	Setup       outboxd setup: the publication
//	Locator     outboxd checkpoint set: from text to a position
//	Restarter   outboxd recover: where to continue after a lost position
//	Teardown    outboxd teardown: which objects are the connector's, and dropping them
//	Handover    outboxd import-debezium: continuing after another reader
//	Maintainer  the sessions for marking and purging
//	OwnerCheck  whether a checkpoint is another connector's
//
// They apply the same tests as a start, from package prereq. None of this code is on the path of an event.
package admin
