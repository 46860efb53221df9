package mysqlsource

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestScanBesideReader(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, positionKinds...), func(t *testing.T, server string) { sourcesuite.ScanBesideReader(t, backend(server, nil)) })
}

func TestUnfinishedPositions(t *testing.T) {
	t.Parallel()
	sourcesuite.UnfinishedPositions(t, backend("mysql", nil))

	s := newSource(t, newDatabase(t, "mariadb", smallTable).config())
	want := begin(t, s)
	if at, err := s.Locate(t.Context(), string(want), source.RecoveryKind+"1?x=1"); err != nil || at != want {
		t.Errorf("checkpoint set over an unfinished recovery: %s, %v", at, err)
	}
}

func mark(t *testing.T, s *mysql.Source) string {
	t.Helper()
	m, err := s.LogEnd(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func passed(t *testing.T, s *mysql.Source, at source.Position, mark string) bool {
	t.Helper()
	ok, err := s.HasPassed(at, mark)
	if err != nil {
		t.Fatal(err)
	}
	return ok
}

// Concurrent scans yield what the stream does, with transactions that exceed the buffer, XA and a rotation.
func TestUnreadMatchesStream(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		config := d.config()
		config.Hold = 32 << 10
		s := newSource(t, config)
		r := sourcesuite.Read(t, s, begin(t, s))
		d.prepare(t, "a", "INSERT INTO outbox (id) VALUES (2)")
		d.prepare(t, "undecided", "INSERT INTO outbox (id) VALUES (0)")
		d.write(t, true, "1")
		at := r.Until(1).Position
		sourcesuite.RequireUnread(t, newSource(t, config), at)

		d.commit(t, "a")
		if passed(t, s, at, mark(t, s)) {
			t.Error("the position has passed a mark that follows XA COMMIT")
		}
		d.write(t, false, "9999")
		d.exec(t, "FLUSH BINARY LOGS")
		d.write(t, true, sourcesuite.Numbers(3, 2500)...)
		m := mark(t, s)
		d.write(t, true, "2501")
		d.write(t, true, "2502")
		var scans sync.WaitGroup
		for range 2 {
			scanner := newSource(t, config)
			scans.Go(func() {
				var got []source.Row
				if err := scanner.ScanLog(t.Context(), at, m, func(rows []source.Row) error { got = append(got, rows...); return nil }); err != nil {
					t.Error(err)
				}
				last := max(2500, len(got)+1) // a scan may continue after the mark, as when that follows an event of no transaction
				sourcesuite.Same(t, "up to at least the mark", sourcesuite.IDs(got), sourcesuite.Numbers(2, last))
			})
		}
		scans.Wait()
		sourcesuite.Same(t, "the stream", sourcesuite.IDs(r.Until(2502).Rows), sourcesuite.Numbers(1, 2502))
	})
}

// MySQL ends a dump whose statement is killed as if the binlog had ended. ScanLog must not take that for the mark.
func TestUnreadOfInterruptedDump(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id INT, payload LONGTEXT)")
		s := newSource(t, d.config())
		at := begin(t, s)
		const n = 24 // more than the sockets buffer
		for i := range n {
			d.exec(t, "INSERT INTO outbox VALUES (?, REPEAT('x', 1000000))", i+1)
		}
		w := d.session(t)
		var got []string
		err := s.ScanLog(t.Context(), at, mark(t, s), func(rows []source.Row) error {
			if got == nil {
				for _, dump := range w.table(t, "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'") {
					_, _ = w.ExecContext(t.Context(), "KILL QUERY "+*dump[0]) // it may have ended
				}
			}
			got = append(got, sourcesuite.IDs(rows)...)
			return nil
		})
		if t.Log(len(got), err); err == nil {
			sourcesuite.Same(t, "rows", got, sourcesuite.Numbers(1, n))
		}
	})
}

// The newest visible row is always before the mark, although MySQL counts its GTID as executed only later.
func TestMarkFollowsVisibleRows(t *testing.T) {
	t.Parallel()
	each(t, positionKinds, func(t *testing.T, server string) {
		d := newSequencedDatabase(t, server)
		s, prover := newSource(t, d.config()), newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		d.startApplication(t, 4).waitCommits(t, 10)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		w, read := d.session(t), map[string]bool{}
		var at source.Position
		for range 20 {
			visible := w.table(t, "SELECT id FROM outbox ORDER BY id DESC LIMIT 100")
			for m := mark(t, prover); at == "" || !passed(t, prover, at, m); {
				b, err := st.Next(ctx)
				if err != nil {
					t.Fatal(err)
				}
				for _, id := range sourcesuite.IDs(b.Rows) {
					read[id] = true
				}
				at = cmp.Or(b.Position, at)
			}
			if i := slices.IndexFunc(visible, func(row []*string) bool { return !read[*row[0]] }); i >= 0 {
				t.Fatalf("row %s was visible before the mark, but is not before %s", *visible[i][0], at)
			}
		}
	})
}

func newSequencedDatabase(t *testing.T, server string) testDB {
	t.Helper()
	d := newDatabase(t, server, sequencedTable)
	d.exec(t, "CREATE TABLE aggregates (id INT PRIMARY KEY, seq INT NOT NULL)")
	sourcesuite.Fill(t, d.db, "INSERT INTO aggregates VALUES ", aggregates, func(i int) string { return fmt.Sprintf("(%d, 0)", i-1) })
	return d
}

// A position does not move without transactions, so a worker that waits for a mark must not wait for a rotation.
func TestIdlePositionPassesMarkAfterRotation(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		first := d.afterRow(t, s, begin(t, s), "1")
		last := d.afterRow(t, s, first, "2")
		d.exec(t, "FLUSH BINARY LOGS")
		d.exec(t, "FLUSH BINARY LOGS")
		if m := mark(t, s); passed(t, s, first, m) || !passed(t, s, last, m) {
			t.Errorf("mark %s, first %s, last %s", m, first, last)
		}
		sourcesuite.RequireUnread(t, s, first, "2")
		sourcesuite.RequireUnread(t, s, last)
	})
}

func TestCoveredTables(t *testing.T) {
	t.Parallel()
	d := newKeyedDatabase(t, "mariadb", 1)
	d.exec(t, "CREATE TABLE empty LIKE outbox")
	config := d.config()
	onlyOutbox := sourcesuite.Begin(t, newSource(t, config), source.StartNow)
	config.Tables = append(config.Tables, source.TableName{Name: "empty"})
	config.Name = harness.Unique("both")
	inSnapshot := beginSnapshot(t, newSource(t, config))
	for at, want := range map[source.Position]string{
		onlyOutbox: "outbox", inSnapshot: "empty", sourcesuite.PairPosition(onlyOutbox, inSnapshot): "outbox",
	} {
		if got, err := newSource(t, config).CoveredTables(t.Context(), at); err != nil || strings.Join(got, ",") != d.name+"."+want {
			t.Errorf("Covered(%s) = %v, %v; want %s", at, got, err, want)
		}
	}
}
