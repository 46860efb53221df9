// Package orms runs the code of docs/events/orms.md, and the test recipes of docs/start/development.md, with the real
// tools.
//
// The directories django, sqlalchemy and knex have the parts of a project that the manual leaves out, and the script
// assemble adds the manual's. python and node pin the libraries. A project connects to DATABASE_URL, and has a program
// "scenario" that takes one of these commands:
//
//	place    commit order 1, and roll back some other orders, both to a savepoint and entirely
//	pay      mark order 1 as paid
//	fill     insert an event with an empty payload, put its id there, and roll back another update; not in Knex
//
// Its tests wait for their events in the file EVENTS, which is the output of `outboxd dev`. Each event's type ends with
// RUN, which tells it from those of an earlier run.
package orms
