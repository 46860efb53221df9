// Package harness runs the outboxd binary against real servers. It builds and starts the binary, creates and removes
// each test's databases and topics, stops and kills servers, and waits for conditions.
//
// Server addresses come from the environment that `make test` sets up: OUTBOXD_TEST_KAFKA, OUTBOXD_TEST_POSTGRES and so
// on. OUTBOXD_TEST_CTL names the program that starts and stops the servers. A missing server fails the test.
package harness
