package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	buffer    = 4 << 20
	bulkRows  = 500 // per transaction
	bulkBytes = 2000
	bulk      = 64 << 20 // far more than the buffer and the sockets can hold
)

// stalledConnector is a connector whose brokers have stopped responding.
type stalledConnector struct {
	*harness.Outbox
	p         *harness.Process
	baseline  int64 // peak memory before the stall
	sessionID int64 // id of the replication session
}

// Kafka stalls for longer than the databases' timeouts. Memory stays bounded, the replication
// sessions stay connected, the databases can still shut down, and every event is delivered afterwards.
func TestSurvivesLongKafkaStall(t *testing.T) {
	pause := 25 * time.Second // wal_sender_timeout is 10 s, net_write_timeout 2 s
	if harness.Long() {
		pause = 5 * time.Minute
	}
	cfg, proxies := proxiedConfig(t)
	var all []*stalledConnector
	for _, service := range []string{"postgres", "mysql"} {
		harness.Exclusive(t, service)
		harness.RestartOnCleanup(t, service)
		s := &stalledConnector{Outbox: harness.NewOutbox(t, service, partitions)}
		if service == "mysql" {
			s.exec(t, "SET GLOBAL net_write_timeout = 2") // until the restart below
		}
		s.Env["OUTBOXD_KAFKA_BROKERS"] = strings.Join(cfg.Brokers, ",")
		s.Env["OUTBOXD_BUFFER_BYTES"] = fmt.Sprint(buffer)
		s.p = harness.Start(t, harness.Command{Env: s.Env})
		s.p.WaitActive(t)
		s.Commit(t, 500)
		s.Tail.WaitEvents(t, 500)
		s.baseline, s.sessionID = s.p.PeakMemory(t), s.replicationSessionID(t)
		all = append(all, s)
	}
	for _, p := range proxies {
		p.Stall(faultproxy.Both)
	}
	stallEnd := time.After(pause)
	for _, s := range all {
		s.commitBacklog(t)
	}
	<-stallEnd
	for _, s := range all {
		if id := s.replicationSessionID(t); id != s.sessionID {
			t.Errorf("%s: the replication session is %d, want %d", s.DB.Service(), id, s.sessionID)
		}
		s.stopDatabase(t)
	}
	for _, s := range all {
		// Allow for the buffer, its encoded copy, as much again in garbage, and the stream's read-ahead.
		peak := s.p.PeakMemory(t)
		t.Logf("%s: peak memory %d MiB, before the stall %d MiB, buffer %d MiB, backlog %d MiB",
			s.DB.Service(), peak>>20, s.baseline>>20, buffer>>20, bulk>>20)
		if grown := peak - s.baseline; grown > 4*buffer+24<<20 {
			t.Errorf("%s: memory grew by %d MiB", s.DB.Service(), grown>>20)
		}
		harness.Ctl(t, "start", s.DB.Service())
	}
	for _, p := range proxies {
		p.Heal()
	}
	for _, s := range all {
		// The lease was lost with the database, but no other instance took over, so the sink resumes without duplicates.
		s.Finish(t, s.p, "Kafka stalled, then the database stopped", 0)
	}
}

func (s *stalledConnector) exec(t *testing.T, statement string) {
	t.Helper()
	if _, err := s.DB.SQL().ExecContext(t.Context(), statement); err != nil {
		t.Fatalf("%.60s: %v", statement, err)
	}
}

// commitBacklog commits about bulk bytes of events, each for a new aggregate.
func (s *stalledConnector) commitBacklog(t *testing.T) {
	t.Helper()
	for i := range bulk / bulkBytes / bulkRows {
		var rows []string
		for j := range bulkRows {
			n := i*bulkRows + j
			rows = append(rows, fmt.Sprintf(`('%s', 'bulk-%d', 'Bulk', '{"seq": 1, "order_id": "bulk-%d", "pad": "%0*d"}')`,
				s.Type(), n, n, bulkBytes, n))
		}
		s.exec(t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(rows, ","))
	}
}

// replicationSessionID returns the id of the connector's replication session.
func (s *stalledConnector) replicationSessionID(t *testing.T) (id int64) {
	t.Helper()
	query := "SELECT active_pid FROM pg_replication_slots WHERE database = current_database()"
	if s.DB.Service() == "mysql" {
		query = "SELECT id FROM information_schema.processlist WHERE db IS NULL AND command LIKE 'Binlog Dump%'"
	}
	if err := s.DB.SQL().QueryRowContext(t.Context(), query).Scan(&id); err != nil {
		t.Fatalf("%s: find the replication session: %v", s.DB.Service(), err)
	}
	return id
}

// stopDatabase checks that the connector does not block a database shutdown. ctl kills a server that hangs.
func (s *stalledConnector) stopDatabase(t *testing.T) {
	t.Helper()
	if out := harness.Ctl(t, "stop", s.DB.Service()); strings.Contains(out, "killed") {
		t.Errorf("stop %s: %s", s.DB.Service(), out)
	}
}
