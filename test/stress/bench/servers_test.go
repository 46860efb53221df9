package main

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// serverMeter measures the CPU time of the database and the brokers.
type serverMeter struct {
	database, brokers           []int // process IDs
	databaseStart, brokersStart time.Duration
}

func newServerMeter(b *testing.B, db harness.Database) *serverMeter {
	b.Helper()
	kafka := "kafka"
	if len(harness.Brokers(b)) > 1 { // see newNetwork
		kafka = "kafka-tls"
	}
	return &serverMeter{database: harness.ServerPIDs(b, db.Service()), brokers: harness.ServerPIDs(b, kafka)}
}

func (m *serverMeter) start() {
	m.databaseStart = harness.CPUWithChildren(m.database...)
	m.startBrokers()
}

func (m *serverMeter) startBrokers() { m.brokersStart = harness.CPUWithChildren(m.brokers...) }

// read stores the CPU time since start in s.
func (m *serverMeter) read(s *Sample) {
	s.DatabaseCPU = (harness.CPUWithChildren(m.database...) - m.databaseStart).Seconds()
	s.BrokerCPU = (harness.CPUWithChildren(m.brokers...) - m.brokersStart).Seconds()
}

// awaitQuiet waits until the servers have finished the background work of the last step, such as flushing pages or
// compiling, which would count against the next program. It gives up after three seconds.
func (m *serverMeter) awaitQuiet() {
	const period, limit = 250 * time.Millisecond, 3 * time.Second
	for range limit / period {
		var used Sample
		m.start()
		time.Sleep(period)
		m.read(&used)
		if used.DatabaseCPU+used.BrokerCPU < period.Seconds()/5 {
			return
		}
	}
}
