package e2e

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/harness"
)

// The metrics are true in each state: caught up, as a standby, without the database,
// without Kafka, and again afterwards.
func TestMetricsAreTrue(t *testing.T) {
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, metricsAreTrue)
}

func metricsAreTrue(t *testing.T, at variant) {
	withoutKafka := at.isPostgres() // that state does not depend on the database
	if withoutKafka {
		harness.Exclusive(t, "kafka")
		harness.RestartOnCleanup(t, "kafka")
	}
	harness.RestartOnCleanup(t, at.service)
	s := newFixture(t, at).withTopics()
	p := s.startActive()
	s.commit(100)
	s.waitDelivered()
	metric := func(p *harness.Process, name string, labels ...string) float64 {
		n, _ := p.Metric(name, labels...)
		return n
	}
	eventually := func(what string, check func() bool) { t.Helper(); harness.Eventually(t, what, check) }
	caughtUp := func(events float64) {
		t.Helper()
		eventually("caught up", func() bool {
			return metric(p, "outboxd_lag_seconds") == 0 && metric(p, "outboxd_in_flight_events") == 0 && metric(p, "outboxd_unsaved_events") == 0
		})
		harness.Never(t, "a lag while nothing comes", func() bool { return metric(p, "outboxd_lag_seconds") != 0 })
		for name, want := range map[string]float64{
			"outboxd_up": 1, "outboxd_active": 1, "outboxd_events_read_total": events, "outboxd_events_delivered_total": events, "outboxd_event_bytes_count": events,
			"outboxd_parked_events": 0, "outboxd_events_rejected_total": 0,
		} {
			if n := metric(p, name); n != want {
				t.Errorf("caught up: %s is %v, want %v", name, n, want)
			}
		}
		if bytes, log := metric(p, "outboxd_event_bytes_sum"), metric(p, "outboxd_source_received_bytes_total"); bytes < 100*events/10 || log < bytes {
			t.Errorf("%v events have %v bytes, and %v came from the log", events, bytes, log)
		}
	}
	// grows measures the lag for some seconds, while nothing can be delivered.
	grows := func(without string) {
		t.Helper()
		began, first, last := time.Now(), metric(p, "outboxd_lag_seconds"), 0.0
		eventually("the lag grows without "+without, func() bool { last = metric(p, "outboxd_lag_seconds"); return last > first+5 })
		if rate := (last - first) / time.Since(began).Seconds(); rate < 0.5 || rate > 1.5 {
			t.Errorf("without %s the lag grows by %.2f s a second", without, rate)
		}
	}
	caughtUp(100)

	other := s.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	s.inState(other, "standby")
	s.commit(20)
	s.waitDelivered()
	for name, want := range map[string]float64{"outboxd_up": 1, "outboxd_active": 0, "outboxd_lag_seconds": 0, "outboxd_in_flight_events": 0} {
		if n, told := other.Metric(name); n != want || !told {
			t.Errorf("standby: %s is %v, want %v", name, n, want)
		}
	}
	if n, told := other.Metric("outboxd_source_retained_bytes"); told {
		t.Errorf("a standby tells of %v bytes that the active one holds", n)
	}
	other.Stop(t)
	caughtUp(120)

	harness.Ctl(t, "kill", at.service)
	eventually("not active, and a lag since it was caught up", func() bool {
		return metric(p, "outboxd_active") == 0 && metric(p, "outboxd_up") == 1 && metric(p, "outboxd_lag_seconds") > 0
	})
	grows("the database")
	harness.Ctl(t, "start", at.service)
	eventually("active again", func() bool { return metric(p, "outboxd_active") == 1 && metric(p, "outboxd_restarts_total") > 0 })
	caughtUp(120)

	if !withoutKafka {
		s.finish(p, "metrics in each state", 0)
		return
	}
	harness.Ctl(t, "kill", "kafka")
	s.commit(10)
	eventually("what is read waits", func() bool {
		return metric(p, "outboxd_in_flight_events") == 10 && metric(p, "outboxd_lag_seconds") > 0 && metric(p, "outboxd_active") == 1
	})
	grows("Kafka")
	harness.Ctl(t, "start", "kafka")
	s.waitDelivered()
	caughtUp(130)
	if n := metric(p, "outboxd_retries_total"); n == 0 {
		t.Error("nothing was sent again")
	}
	s.finish(p, "metrics in each state", 0)
}

// While it stands still the server keeps its log, and that is told.
func TestRetainedLogIsToldWhilePaused(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.steerable()
		p := s.startActive()
		s.commit(10)
		s.waitDelivered()
		s.run(0, "pause", "--yes")
		s.inState(p, "paused")
		kept, told := p.Metric("outboxd_source_retained_bytes")
		s.exec("CREATE TABLE busy (filler TEXT)")
		fill := "INSERT INTO busy SELECT repeat(md5(i::text), 32) FROM generate_series(1, 3000) i" // 3 MB
		if !at.isPostgres() {
			s.exec("ALTER TABLE busy MODIFY filler LONGTEXT")
			fill = "INSERT INTO busy VALUES (REPEAT('x', 3000000))"
		}
		for range 4 {
			s.exec(fill)
		}
		harness.Eventually(t, "the log that it holds is told", func() bool {
			now, _ := p.Metric("outboxd_source_retained_bytes")
			return now > kept+10e6
		})
		if source, _ := p.Status()["source"].(map[string]any); source["retained_bytes"].(float64) < 10e6 {
			t.Errorf("status after %v, %t: %v", kept, told, source)
		}
		s.run(0, "resume", "--yes")
		s.commit(10)
		s.finish(p, "paused while the log grows", 0)
	})
}
