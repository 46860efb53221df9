package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A pause under load survives a restart, and causes no loss or duplicates.
func TestPauseUnderLoadSurvivesRestart(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			f.enableCommands()
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withTopics()
			p := f.startActive()
			load := f.startLoad(300)
			f.waitRecords(200)
			if out := f.run(0, "pause", "--yes", "--reason", "migration"); !strings.Contains(out, "is paused") || !strings.Contains(out, "During the pause") {
				t.Errorf("pause: %s", out)
			}
			f.requirePaused(p)
			p.Stop(t)
			if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "until outboxd resume: migration") {
				t.Errorf("checkpoint show: %s", out)
			}
			p = f.start()
			f.requirePaused(p) // the pause survives the restart
			f.run(1, "pause", "--yes")
			f.run(0, "resume", "--yes")
			f.waitRecords(200)
			for range 3 {
				f.run(0, "pause", "--yes")
				f.run(0, "resume", "--yes", "--reason", "done")
			}
			f.waitRecords(200)
			f.stopLoad(load)
			f.finish(p, "paused under load", 0)
		}
	})
}

// requirePaused requires that the status, probes and metrics show the pause, and that nothing is published.
func (f *fixture) requirePaused(p *harness.Process) {
	f.t.Helper()
	status := f.waitState(p, "paused")
	by, _ := status["paused"].(map[string]any)
	if by["reason"] != "migration" || by["by"] == "" || by["since"] == "" {
		f.t.Errorf("status: %v", status)
	}
	p.WaitCode(f.t, "/livez", http.StatusOK)
	p.WaitCode(f.t, "/readyz", http.StatusOK)
	p.WaitCode(f.t, "/readyz?role=active", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_paused"); n != 1 {
		f.t.Errorf("outboxd_paused = %v, want 1", n)
	}
	before := len(harness.RecordsAt(f.t, f.level, f.topics...))
	harness.Eventually(f.t, "the lag grows", func() bool { // the load keeps committing meanwhile
		lag, _ := p.Metric("outboxd_lag_seconds")
		return lag > 1
	})
	if now := len(harness.RecordsAt(f.t, f.level, f.topics...)); now != before {
		f.t.Errorf("%d records were published while paused", now-before)
	}
}

// A pause also applies to a standby that takes over after the paused instance is killed.
func TestPauseSurvivesTakeover(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	f.enableCommands()
	p := f.startActive()
	f.commit(20)
	f.waitDelivered()
	other := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	f.waitState(other, "standby")
	f.run(0, "pause", "--yes", "--reason", "migration")
	f.commit(20)
	p.Kill()
	f.waitState(other, "paused")
	f.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
	f.requirePaused(other)
	f.run(0, "resume", "--yes")
	f.finish(other, "paused, killed and taken over", 0)
}
