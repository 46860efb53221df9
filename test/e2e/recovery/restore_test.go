package recovery

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An application writes numbered events, and goes on after any error. Its pool reconnects by itself.
type application struct {
	committed atomic.Int64
	stop      func()
}

func startApplication(f *e2e.Fixture) *application {
	ctx, cancel := context.WithCancel(f.T.Context())
	var writer sync.WaitGroup
	app := &application{stop: func() { cancel(); writer.Wait() }}
	f.T.Cleanup(app.stop)
	writer.Go(func() {
		for seq := 1; ctx.Err() == nil; seq++ {
			time.Sleep(15 * time.Millisecond)
			tx, err := f.DB.SQL().BeginTx(f.T.Context(), nil)
			if err != nil {
				continue
			}
			_, err = tx.ExecContext(f.T.Context(), fmt.Sprintf(
				`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a%d', 'made', '{"seq": %d}')`, f.Types[seq%2], seq%6, seq))
			if err != nil || seq%5 == 0 { // that leaves a gap in the ids
				_ = tx.Rollback()
			} else if tx.Commit() == nil {
				app.committed.Add(1)
			}
		}
	})
	return app
}

// awaitEvents waits until n more events are committed.
func (a *application) awaitEvents(t *testing.T, n int64) {
	t.Helper()
	want := a.committed.Load() + n
	harness.Eventually(t, "the application writes", func() bool { return a.committed.Load() >= want })
}

// dump backs the database up with its own tools, and returns the function that loads the result over it.
func dump(f *e2e.Fixture) (restore func()) {
	f.T.Helper()
	host, port, _ := net.SplitHostPort(f.DB.Addr())
	file := filepath.Join(f.T.TempDir(), "dump.sql")
	connection := fmt.Sprintf("--no-defaults -h %s -P %s -u root %s", host, port, e2e.DatabaseName(f.DB))
	save := `"$OUTBOXD_TEST_MYSQL_BIN/mysqldump" ` + connection + " --single-transaction --set-gtid-purged=OFF >" + file
	load := `"$OUTBOXD_TEST_MYSQL_BIN/mysql" ` + connection + " <" + file
	if f.IsPostgres() {
		connection = fmt.Sprintf("-h %s -p %s -U postgres %s", host, port, e2e.DatabaseName(f.DB))
		save = `"$OUTBOXD_TEST_POSTGRES_BIN/pg_dump" --clean -f ` + file + " " + connection
		load = `"$OUTBOXD_TEST_POSTGRES_BIN/psql" --single-transaction -v ON_ERROR_STOP=1 -f ` + file + " " + connection
	}
	run := func(script string) {
		f.T.Helper()
		if out, err := exec.CommandContext(f.T.Context(), "sh", "-c", script).CombinedOutput(); err != nil {
			f.T.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	run(save)
	return func() { run(load) }
}

func copyDataDirectory(f *e2e.Fixture) (restore func()) { return harness.Backup(f.T, f.Service) }

func TestRestoreBesideRunningPair(t *testing.T) {
	t.Parallel()
	for _, drill := range []struct {
		service, name string
		backUp        func(*e2e.Fixture) func()
		exactlyOnce   bool
		usual         bool
	}{
		{service: "postgres", name: "directory", backUp: copyDataDirectory, usual: true},
		{service: "mysql", name: "dump", backUp: dump, usual: true},
		{service: "postgres", name: "dump", backUp: dump, exactlyOnce: true},
		{service: "mysql", name: "directory", backUp: copyDataDirectory, exactlyOnce: true},
		{service: "mariadb", name: "directory", backUp: copyDataDirectory},
	} {
		if !harness.SelectsCase(drill.usual) {
			continue
		}
		t.Run(drill.service+"/"+drill.name, func(t *testing.T) {
			t.Parallel()
			harness.Disposable(t, drill.service)
			f := e2e.NewFixture(t, e2e.Variant{Service: drill.service, Store: e2e.InTopic, Shape: harness.Plain}).WithShortTimers()
			if drill.exactlyOnce {
				f.ExactlyOnce()
			}
			f.WithTopics().Set("OUTBOXD_ON_STOP=hold")
			pair := f.StartPair()
			if f.IsPostgres() {
				hideSequence(f)
				f.Set("OUTBOXD_MAINTENANCE_URL=" + f.DB.URL("postgres"))
			}
			app := startApplication(f)
			app.awaitEvents(t, 30)
			restore := drill.backUp(f)
			app.awaitEvents(t, 200)
			f.Tail.WaitRecords(t, int(app.committed.Load()))
			restore()
			app.awaitEvents(t, 20)

			var held harness.Line
			harness.Eventually(t, "an instance is held", func() bool {
				lines := slices.Concat(pair[0].Lines(), pair[1].Lines())
				i := slices.IndexFunc(lines, func(l harness.Line) bool { return strings.HasPrefix(l.Msg, "held: ") })
				if i >= 0 {
					held = lines[i]
				}
				return i >= 0
			})
			t.Logf("held: %v", held.Fields)
			commands := harness.CommandsIn(fmt.Sprint(held.Fields["fix"]))
			first := slices.IndexFunc(commands, func(command string) bool { return strings.HasPrefix(command, "outboxd recover") })
			if first < 0 {
				t.Fatalf("the held instance prints no recovery: %q", commands)
			}
			manual := strings.TrimSpace(e2e.CodeBlocks(t, "operate/year.md", "A restore", "sh")[1])
			expect.Equal(t, "the printed command", strings.TrimSuffix(commands[first], " --new-server"), manual)
			expect.Contains(t, "the held instance's cause", fmt.Sprint(held.Fields["found"]), "a restore")
			refused := f.RunProcess(2, append(strings.Fields(commands[first])[1:], "--yes")...)
			e2e.RequireExit(t, refused, 2, "decision_needed", "the database is behind what was published")
			expect.Lacks(t, "the refusal", refused.Stdout()+refused.Log(), "the application deletes")
			expect.Equal(t, "statements were printed", len(f.FollowRecovery(commands[first])) > 0, true)

			for _, p := range pair {
				f.RequireReady(p)
			}
			app.awaitEvents(t, 10)
			app.stop()
			f.RequireConsumed()
			f.Verify(0, "--wait", "--allow-repeats")
		})
	}
}
