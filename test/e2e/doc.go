// Package e2e has what the end-to-end tests share. They are in a directory per feature, and run the outboxd binary
// between real databases and a real Kafka broker. A test starts from [NewFixture], and package checker verifies the
// result.
//
// All tests are parallel. A test that disturbs a server takes an exclusive one. A test of a crash has the tier
// label race; see test/README.md.
package e2e
