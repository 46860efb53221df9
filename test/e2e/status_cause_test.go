package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// waitCause waits until the status, which the page shows, and /readyz both name a cause.
func waitCause(t *testing.T, p *harness.Process, cause string) {
	t.Helper()
	var last string
	harness.Eventually(t, fmt.Sprintf("the status and /readyz say %q", cause), func() bool {
		status := p.Status()
		headline, _ := status["headline"].(string)
		if gist := headline[:min(len(headline), len("Publishing, "))]; gist != last {
			last = gist
			t.Logf("%s %v", headline, status["detail"])
		}
		_, ready := p.Get("/readyz")
		return strings.HasPrefix(headline, cause) && strings.Contains(ready, cause)
	})
}

// Each kind of connector has other symptoms: failing saves, a commit that waits, no acknowledgements, or none at all.
func TestStatusNamesUnreachableBroker(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka")
	harness.RestartOnCleanup(t, "kafka")
	v := variant{"postgres", inTopic, harness.Plain}
	all := []*fixture{newFixture(t, v).withTopics(), newFixture(t, v).exactlyOnce().withTopics(), newFixture(t, on("postgres")).withTopics()}
	var running []*harness.Process
	for _, f := range all {
		running = append(running, f.startActive())
	}
	waitAll := func(cause string) {
		for _, p := range running {
			waitCause(t, p, cause)
		}
	}
	waitRecovered := func() {
		for i, f := range all {
			f.waitDelivered()
			harness.Eventually(t, "the status is healthy again", func() bool { return running[i].Status()["headline"] == "Caught up with the database." })
		}
	}
	for _, outage := range [][2]string{{"stop", "start"}, {"freeze", "thaw"}} {
		for _, f := range all {
			f.commit(10)
		}
		waitRecovered()
		harness.Ctl(t, outage[0], "kafka")
		waitAll("Kafka is unreachable")
		for _, f := range all {
			f.commit(10)
		}
		waitAll("Kafka is unreachable; nothing has been published for")
		harness.Ctl(t, outage[1], "kafka")
	}
	waitRecovered()
	for i, f := range all {
		f.finish(running[i], "after the outages", 0)
	}
}

func TestStatusNamesDatabaseFailure(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		harness.RestartOnCleanup(t, v.service)
		f := newFixture(t, v).withTopics().withShortTimers()
		p := f.startActive()

		harness.Ctl(t, "stop", v.service)
		waitCause(t, p, "The database is unreachable; nothing has been published for")
		harness.Ctl(t, "start", v.service)
		p.WaitActive(t)

		harness.Ctl(t, "freeze", v.service)
		waitCause(t, p, "The database does not respond")
		harness.Ctl(t, "thaw", v.service)
		p.WaitActive(t)

		p.Stop(t)
		free := f.exhaustConnections()
		p = f.start()
		waitCause(t, p, "The database has too many connections")
		free()
		f.commit(10)
		f.finish(p, "after the failures", 0)
	})
}

// exhaustConnections leaves the connector no connection to its Exclusive server until free is called.
func (f *fixture) exhaustConnections() (free func()) {
	f.t.Helper()
	const limit = 10 // the lowest that MariaDB accepts
	restrict, restore := fmt.Sprint("SET GLOBAL max_connections = ", limit), "SET GLOBAL max_connections = "
	if f.isPostgres() {
		restrict, restore = "ALTER ROLE cdc CONNECTION LIMIT 0", "ALTER ROLE cdc CONNECTION LIMIT -1"
	} else {
		restore += f.queryString("SELECT @@max_connections")
	}
	var held []*sql.Conn
	for range limit {
		conn, err := f.db.SQL().Conn(f.t.Context())
		if err != nil {
			f.t.Fatal(err)
		}
		held = append(held, conn)
	}
	if _, err := held[0].ExecContext(f.t.Context(), restrict); err != nil {
		f.t.Fatal(err)
	}
	free = sync.OnceFunc(func() {
		if _, err := held[0].ExecContext(context.Background(), restore); err != nil {
			f.t.Error(err)
		}
		for _, conn := range held {
			_ = conn.Close()
		}
	})
	f.t.Cleanup(free)
	return free
}
