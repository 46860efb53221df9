package harness

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Standby starts a standby of p's server and returns p's database on it. The standby is discarded at the end of the
// test.
func (p *Postgres) Standby(t testing.TB) *Postgres {
	t.Helper()
	service := p.service + "-standby"
	admin, err := url.Parse(RequireEnv(t, variable(service)))
	if err != nil {
		t.Fatalf("address of %s: %v", service, err)
	}
	t.Cleanup(func() {
		Ctl(t, "discard", service)
		if !isDisposable(t, p.service) {
			p.DropStandbySlot(t)
		}
	})
	Ctl(t, "start", service)
	s := &Postgres{Name: p.Name, service: service, admin: admin}
	s.open(t)
	return s
}

// RebuildStandby replaces the data of a stopped server, such as the former primary, with a copy of p's, and starts it
// as p's standby.
func (p *Postgres) RebuildStandby(t testing.TB, standby *Postgres) {
	t.Helper()
	p.DropStandbySlot(t)
	p.Exec(t, `SELECT pg_create_physical_replication_slot('standby', true)`)
	dir := copyData(t, p.service, standby.service, "postmaster.pid", "pg_replslot/*")
	appendFile(t, filepath.Join(dir, "standby.signal"), "")
	appendFile(t, filepath.Join(dir, "postgresql.auto.conf"), fmt.Sprintf(`
primary_conninfo = 'host=%s port=%s user=postgres dbname=postgres application_name=standby'
primary_slot_name = 'standby'
hot_standby_feedback = on
wal_receiver_status_interval = 1s
`, p.admin.Hostname(), p.admin.Port()))
	if AtLeast(t, p.service, "17") {
		appendFile(t, filepath.Join(dir, "postgresql.auto.conf"), "sync_replication_slots = on\n")
	}
	Ctl(t, "start", standby.service)
}

// DropStandbySlot drops the standby's physical slot, so that it receives no more WAL.
func (p *Postgres) DropStandbySlot(t testing.TB) {
	t.Helper()
	const standbySlot = `FROM pg_replication_slots WHERE slot_name = 'standby'`
	Eventually(t, "the standby's slot is dropped", func() bool {
		_, _ = p.db.Exec(`SELECT pg_terminate_backend(active_pid) ` + standbySlot)
		_, _ = p.db.Exec(`SELECT pg_drop_replication_slot(slot_name) ` + standbySlot)
		var n int
		err := p.db.QueryRow(`SELECT count(*) ` + standbySlot).Scan(&n)
		return err == nil && n == 0
	})
}

// WaitForStandby waits until the standby has replayed all WAL that p's server has written so far.
func (p *Postgres) WaitForStandby(t testing.TB, standby *Postgres) {
	t.Helper()
	var end string
	if err := p.db.QueryRow(`SELECT pg_current_wal_lsn()::text`).Scan(&end); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the standby has caught up", func() bool {
		var done bool
		return standby.db.QueryRow(`SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn`, end).Scan(&done) == nil && done
	})
}

// Promote turns a standby into a primary.
func (p *Postgres) Promote(t testing.TB) {
	t.Helper()
	p.Exec(t, `SELECT pg_promote()`)
}

// CopySlot copies a slot's files to a standby, as failover tools do before Postgres 17.
func (p *Postgres) CopySlot(t testing.TB, standby *Postgres, slot string) {
	t.Helper()
	p.Exec(t, `CHECKPOINT`) // flushes the slot's state to disk
	var from, to string
	if err := p.db.QueryRow(`SHOW data_directory`).Scan(&from); err != nil {
		t.Fatal(err)
	}
	if err := standby.db.QueryRow(`SHOW data_directory`).Scan(&to); err != nil {
		t.Fatal(err)
	}
	Ctl(t, "stop", standby.service)
	owner, err := os.Stat(to)
	if err != nil {
		t.Fatal(err)
	}
	stat := owner.Sys().(*syscall.Stat_t)
	from = filepath.Join(from, "pg_replslot", slot)
	to = filepath.Join(to, "pg_replslot", slot)
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "state"} {
		path := filepath.Join(to, name)
		if err := os.Chown(path, int(stat.Uid), int(stat.Gid)); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	Ctl(t, "start", standby.service)
}
