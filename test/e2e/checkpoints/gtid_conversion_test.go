package checkpoints

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// GTIDs are enabled after the first start, with the statements in the warning's help. The warning stays until its command has converted
// the checkpoint.
func TestCheckpointIsConvertedToGTIDs(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "mysql-nogtid")
	f := e2e.NewFixture(t, e2e.On("mysql-nogtid")).WithTopics()
	f.DeliverAndStop(5)
	f.Commit(5) // without GTIDs
	e2e.RequireText(t, f.Run(0, "check"), "WARN mysql.gtid", true)
	steps := regexp.MustCompile(`SET PERSIST .*;`).FindAllString(f.Run(0, "help", "mysql.gtid"), -1)
	last := len(steps) - 1
	f.Paste(steps[:last]...)
	f.DeliverAndStop(5) // the fix says to let outboxd catch up first
	f.Paste(steps[last])
	f.Commit(5) // with GTIDs, and not read yet
	requireConversion(f, f.Problem("mysql.gtid").Commands)
}

// On MariaDB, only OUTBOXD_MYSQL_POSITION makes a checkpoint a file and offset.
func TestCheckpointIsConvertedOnceFilePositionsAreNotWanted(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb")).WithTopics()
	f.Set("OUTBOXD_MYSQL_POSITION=file")
	f.DeliverAndStop(5)
	f.Commit(5)
	if fix := f.CheckFix("mysql.gtid"); fix != "" {
		t.Errorf("check warns of the configured format: %s", fix)
	}
	f.Set("OUTBOXD_MYSQL_POSITION=auto")
	requireConversion(f, f.Problem("mysql.gtid").Commands)
}

// requireConversion requires the commands to give the checkpoint GTIDs, without losing or repeating an event, and without
// putting the delivered rows in doubt.
func requireConversion(f *e2e.Fixture, commands []string) {
	f.T.Helper()
	f.Paste(commands...)
	shown := f.Run(0, "checkpoint", "show")
	if !strings.Contains(shown, "by=gtid") || !strings.Contains(shown, "outbox: no rows") {
		f.T.Errorf("the checkpoint is:\n%s", shown)
	}
	if fix := f.CheckFix("mysql.gtid"); fix != "" {
		f.T.Errorf("check still warns: %s", fix)
	}
	p := f.StartActive()
	f.Commit(5)
	f.Finish(p, "converted", 0)
	f.Verify(0)
}
