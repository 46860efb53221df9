package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The tests in this file follow advice that no other test does.

func TestPrintedCommandEnablesSlotFailover(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, "postgres", "17")
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(1)
	f.set("OUTBOXD_AUTO_SETUP=false", "OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
	failed := f.requireFailure("pg.slot")
	requireExit(t, f.start(), 2, "setup_needed", "psql ")
	f.paste(failed.commands...)
	f.run(0, "check")
	f.deliverAndStop(1)
	if got := f.queryString("SELECT failover::text FROM pg_replication_slots WHERE database = current_database()"); got != "true" {
		t.Errorf("failover is %s", got)
	}
}

func TestPrintedStatementDropsAnotherRolesPublication(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.paste(regexp.MustCompile("CREATE PUBLICATION .*").FindString(f.run(0, "setup", "--dry-run"))) // as the administrator
	f.deliverAndStop(1)
	commands := f.commandsOf(f.runProcess(2, "teardown", "--yes"))
	f.run(0, "teardown", "--yes", "--keep-publication")
	f.paste(commands...)
	if left := f.slotsAndPublications(); left != "" {
		t.Errorf("%s is left", left)
	}
}

// Without Kafka to compare with, a damaged checkpoint is replaced by a position from which nothing is missed.
func TestPrintedPositionReplacesADamagedCheckpoint(t *testing.T) {
	eachExclusive(t, plainDatabases, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if db, ok := f.db.(*harness.MySQL); ok { // the oldest binlog then has no statement of an earlier test
			db.PurgeLogs(t)
		}
		f.deliverAndStop(3)
		f.commit(3)
		if err := os.WriteFile(filepath.Join(f.dir, checkpointFile), []byte("torn"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := f.start()
		requireExit(t, p, 3, "checkpoint_unreadable")
		position := "oldest"
		if f.isPostgres() {
			position = "slot"
		}
		f.paste(printedFix(t, p, "outboxd checkpoint set --to "+position))
		f.finish(f.startActive(), "resumed", 3)
	})
}

// The server cannot have GTIDs again, so the checkpoint is replaced.
func TestPrintedCommandsContinueWithoutGTIDs(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "mysql")
	f := newFixture(t, on("mysql")).withTopics()
	f.deliverAndStop(3)
	for _, mode := range []string{"ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"} {
		f.exec("SET GLOBAL gtid_mode = " + mode)
	}
	f.commit(3)
	p := f.start()
	requireExit(t, p, 2, "server_setting", "gtid_mode")
	f.paste(printedFix(t, p, "outboxd checkpoint delete"))
	f.pasteFix(f.runProcess(2, printedFix(t, p, "recover"), "--yes")) // without a checkpoint, it needs a decision
	p = f.startActive()
	f.commit(3)
	f.finish(p, "without GTIDs", 0)
}

func TestPrintedStatementUnlocksTheAccount(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics()
	user := f.db.(*harness.MySQL).Name
	f.exec("ALTER USER " + user + " FAILED_LOGIN_ATTEMPTS 1 PASSWORD_LOCK_TIME UNBOUNDED")
	f.start("OUTBOXD_SOURCE_PASSWORD=outdated").Wait(t)
	p := f.start()
	requireExit(t, p, 2, "access_denied", "too many failed logins")
	f.exec(strings.Replace(printedFix(t, p, "ALTER USER … ACCOUNT UNLOCK"), "…", user, 1))
	f.deliverAndStop(1)
}

func TestPrintedGrantAllowsDroppingAnotherRolesPartition(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.partitionOutbox()
	f.deliverOld(2)
	owner := harness.Unique("owner_")
	f.exec("CREATE ROLE " + owner + "; ALTER TABLE m1 OWNER TO " + owner + "; GRANT ALL ON m1 TO cdc")
	t.Cleanup(func() {
		if _, err := f.db.SQL().Exec("DROP OWNED BY " + owner + "; DROP ROLE " + owner); err != nil {
			t.Error(err)
		}
	})
	purge := []string{"purge", "--older-than", "1d", "--drop-partitions", "--yes"}
	f.paste(f.commandsOf(f.runProcess(2, purge...))...)
	f.run(0, purge...)
	if left := f.queryString("SELECT count(*) FROM pg_class WHERE relname = 'm1'"); left != "0" {
		t.Error("the partition is still there")
	}
}

func TestPrintedCommandVerifiesTheRowsAfterTheUnverifiedOnes(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverOld(2)
	harness.DeleteRecords(t, f.topics...)
	f.removeLedger()
	p := f.startActive()
	f.commit(2)
	f.waitDelivered()
	f.paste(printedFix(t, f.runProcess(1, "verify", "--wait"), "outboxd verify --wait --since [^`]+"))
	p.Stop(t)
}

func TestPrintedTransactionPublishesAForeignChildsRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverOld(2)
	f.exec(fmt.Sprintf(`CREATE EXTENSION postgres_fdw;
		CREATE SERVER loopback FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%s', dbname '%s');
		CREATE USER MAPPING FOR PUBLIC SERVER loopback OPTIONS (user 'postgres', password_required 'false');
		CREATE TABLE remote (LIKE outbox INCLUDING DEFAULTS);
		CREATE FOREIGN TABLE far () INHERITS (outbox) SERVER loopback OPTIONS (table_name 'remote')`,
		f.queryString("SHOW port"), f.queryString("SELECT current_database()")))
	f.exec(f.purgeInsert("remote", "b", 3, purgeOld, 0))
	f.paste(f.requireFailure("pg.inheritance").commands...)
	f.run(0, "check")
	f.requireAllPublished(5)
}
