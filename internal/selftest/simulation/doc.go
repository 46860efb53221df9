// Package simulation runs the real engine against a model of a database, Kafka and a checkpoint store, under a fake
// clock and with seeded faults. It has only test files; see docs/development/simulation.md.
//
// A world holds the servers' state and outlives the processes that use it. A process is one run of `outboxd run`,
// `recover` or `purge`, and reaches the world only through process.call, where faults are injected. Package history
// checks the result. Start reading at world.run.
package simulation
