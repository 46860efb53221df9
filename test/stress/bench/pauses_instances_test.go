package main

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

var instanceEvents = []struct {
	name   string
	signal syscall.Signal
}{{rollingUpdate, syscall.SIGTERM}, {killedInstance, syscall.SIGKILL}}

// benchmarkInstancePauses ends the active instance beside a standby. The programs take turns, because a takeover is
// short enough for another one to disturb it.
func benchmarkInstancePauses(b *testing.B) {
	for _, service := range services() {
		b.Run(service, func(b *testing.B) {
			s := newStream(b, newSerialOutbox(b, service))
			connectors := s.startConnectors(nil)
			for round := range *rounds {
				for _, e := range instanceEvents {
					standbys := make([]*harness.Process, len(connectors))
					for i, c := range connectors {
						standbys[i] = c.startInstance()
						standbys[i].WaitCode(b, "/readyz?for=rollout", http.StatusOK)
					}
					time.Sleep(time.Second) // let startup work finish
					for i, c := range connectors {
						recordPauses(b, round, s.lanes(c).measure(b, takeover(e.name, c.active, e.signal)))
						c.active.Wait(b)
						c.active = standbys[i]
					}
				}
			}
			if service != "postgres" || *skipDebezium {
				return
			}
			for _, c := range connectors {
				c.active.Stop(b)
			}
			replaceWorkers(b, s.startDebezium())
		})
	}
}

// replaceWorkers ends the worker that runs Debezium's task. The replacement starts after the measurement.
func replaceWorkers(b *testing.B, c *connectCluster) {
	b.Helper()
	both := lanes{c.stream.reference, c.lane}
	var ended *worker
	for round := range *slowRounds {
		for _, e := range instanceEvents {
			if ended != nil {
				ended.process = startJava(b, ended.command)
				ended.waitReady(b)
				both.settle(serverCalm, time.Now().Add(*waitLimit)) // the new worker may get the task
			}
			ended = c.active(b)
			ending := takeover(e.name, ended.process, e.signal)
			ending.calm = serverCalm // a worker publishes for a while after SIGTERM
			recordPauses(b, round, both.measure(b, ending))
			ended.process.Wait(b)
		}
	}
}

func takeover(name string, active *harness.Process, signal syscall.Signal) event {
	return event{workload: instancePauses, name: namedByDatabase(name), calm: instanceCalm, cause: func() { active.Signal(signal) }}
}
