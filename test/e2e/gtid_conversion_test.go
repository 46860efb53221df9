package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// GTIDs are enabled after the first start, with check's statements. The warning stays until its command has converted
// the checkpoint.
func TestCheckpointIsConvertedToGTIDs(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "mysql-nogtid")
	f := newFixture(t, on("mysql-nogtid")).withTopics()
	f.deliverAndStop(5)
	f.commit(5) // without GTIDs
	steps := f.problem("mysql.gtid").commands
	last := len(steps) - 1
	f.paste(steps[:last]...)
	f.deliverAndStop(5) // the fix says to let outboxd catch up first
	f.paste(steps[last])
	f.commit(5) // with GTIDs, and not read yet
	f.requireConversion(f.problem("mysql.gtid").commands)
}

// On MariaDB, only OUTBOXD_MYSQL_POSITION makes a checkpoint a file and offset.
func TestCheckpointIsConvertedOnceFilePositionsAreNotWanted(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mariadb")).withTopics()
	f.set("OUTBOXD_MYSQL_POSITION=file")
	f.deliverAndStop(5)
	f.commit(5)
	if fix := f.checkFix("mysql.gtid"); fix != "" {
		t.Errorf("check warns of the configured format: %s", fix)
	}
	f.set("OUTBOXD_MYSQL_POSITION=auto")
	f.requireConversion(f.problem("mysql.gtid").commands)
}

// requireConversion requires the commands to give the checkpoint GTIDs, without losing or repeating an event, and without
// putting the delivered rows in doubt.
func (f *fixture) requireConversion(commands []string) {
	f.t.Helper()
	f.paste(commands...)
	shown := f.run(0, "checkpoint", "show")
	if !strings.Contains(shown, "by=gtid") || !strings.Contains(shown, "outbox: no rows") {
		f.t.Errorf("the checkpoint is:\n%s", shown)
	}
	if fix := f.checkFix("mysql.gtid"); fix != "" {
		f.t.Errorf("check still warns: %s", fix)
	}
	p := f.startActive()
	f.commit(5)
	f.finish(p, "converted", 0)
	f.verify(0)
}
