package e2e

import (
	"strings"
	"testing"
)

func TestLostLeaseLogsItsCause(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		proxy := f.withProxy()
		p := f.startActive()
		proxy.Cut()
		line, _ := p.WaitLog(t, `"lease_lost"`, 0)
		if !strings.Contains(line.Text, "closed its connection") && !strings.Contains(line.Text, "a heartbeat failed") {
			t.Errorf("the cause is missing: %s", line.Text)
		}
		f.commit(5)
		f.finish(p, "a lost lease", 0)
	})
}
