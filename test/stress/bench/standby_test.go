package main

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	// standbysEach is the number of standbys of a connector. One would cost the servers less than their own noise.
	standbysEach = 5
	// standbyWindow includes one of the inspections that a standby repeats.
	standbyWindow = 30 * time.Second
)

// idleDatabase is a database without events, and an active connector for each build.
type idleDatabase struct {
	db       harness.Database
	meter    *serverMeter
	commands []harness.Command
	standbys []*harness.Process
}

// benchmarkStandby measures what one idle standby adds to the same servers and active instances without it.
func benchmarkStandby(b *testing.B) {
	var all []*idleDatabase
	for _, service := range services() {
		d := &idleDatabase{db: newSerialOutbox(b, service)}
		d.meter = newServerMeter(b, d.db)
		for _, bd := range currentBuilds(b) {
			prefix := harness.Unique("standby-") + "."
			harness.CreateTopics(b, partitions, prefix+backlogType)
			command := bd.command(b, d.db, prefix, nil)
			harness.Start(b, command).WaitActive(b)
			d.commands = append(d.commands, command)
		}
		all = append(all, d)
	}
	for round := range *rounds {
		all[0].meter.awaitQuiet()
		without := watchIdle(b, all)
		for i, bd := range currentBuilds(b) {
			for _, d := range all {
				for range standbysEach {
					p := harness.Start(b, d.commands[i])
					p.WaitReady(b)
					d.standbys = append(d.standbys, p)
				}
			}
			time.Sleep(6 * time.Second) // let startup work finish
			for j, s := range watchIdle(b, all) {
				s.Workload, s.Program = idleStandby, bd.program
				s.DatabaseCPU = max(s.DatabaseCPU-without[j].DatabaseCPU, 0) / standbysEach
				s.BrokerCPU = max(s.BrokerCPU-without[j].BrokerCPU, 0) / float64(standbysEach*len(all)) // the databases share it
				record(b, round, s)
			}
			for _, d := range all {
				for _, p := range d.standbys {
					p.Stop(b)
				}
				d.standbys = nil
			}
		}
	}
}

// watchIdle returns a sample for each database, with the servers' CPU time and the mean CPU time and RSS of the standbys.
func watchIdle(b *testing.B, all []*idleDatabase) []Sample {
	b.Helper()
	samples := make([]Sample, len(all))
	for i, d := range all {
		samples[i] = Sample{Case: onDatabase("A standby", d.db.Service()), Server: serverVersion(b, d.db), Elapsed: standbyWindow.Seconds(), CPU: -d.meanCPU()}
		d.meter.start()
	}
	time.Sleep(standbyWindow)
	for i, d := range all {
		d.meter.read(&samples[i])
		samples[i].CPU += d.meanCPU()
		for _, p := range d.standbys {
			samples[i].RSS += float64(p.Memory(b)) / (1 << 20) / standbysEach
		}
	}
	return samples
}

func (d *idleDatabase) meanCPU() float64 {
	var sum time.Duration
	for _, p := range d.standbys {
		sum += harness.CPU(p.PID())
	}
	return sum.Seconds() / standbysEach
}
