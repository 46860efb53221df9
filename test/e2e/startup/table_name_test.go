package startup

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
)

// Sequelize names a table after its model. None of these columns shows that it is an outbox.
func TestPrintedLineNamesAMixedCaseTable(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Exec("DROP TABLE outbox")
	f.Exec(`CREATE SCHEMA "Sales" AUTHORIZATION cdc`)
	const columns = `id bigint PRIMARY KEY, "orderId" text, body text`
	for _, table := range []string{`"Outbox"`, `"Sales"."Mails"`, "refunds"} {
		createTable(f, table, columns)
	}
	f.Set("OUTBOXD_COLUMN_AGGREGATE_ID=orderId", "OUTBOXD_COLUMN_PAYLOAD=body", "OUTBOXD_TOPIC="+f.Topics[0])
	withEnvFile := func(exit int, line string) string {
		path := filepath.Join(f.Dir, "outboxd.env")
		require.NoError(t, "write the env file", os.WriteFile(path, []byte(line+"\n"), 0o600))
		return f.Run(exit, "check", "--env-file", path)
	}
	printedFor := func(line string) string {
		commands := e2e.ProblemIn(withEnvFile(2, line), "pg.tables").Commands
		require.Equal(t, "lines printed for "+line, len(commands), 1)
		return commands[0]
	}

	list := printedFor("OUTBOXD_TABLES=refunds,orders=Outbox,Sales.Mails")
	expect.Equal(t, "line for a list", list, `OUTBOXD_TABLES='refunds,orders="Outbox","Sales"."Mails"'`)
	withEnvFile(0, list)

	line := printedFor(`OUTBOXD_TABLES="Outbox"`) // the file's quotes are not SQL's
	withEnvFile(0, line)
	f.CopyWith(line).Run(0, "check") // docker run --env-file keeps the quotes

	refused := f.Start("OUTBOXD_TABLES=Outbox")
	e2e.RequireExit(t, refused, 2, "table_missing")
	expect.Equal(t, "the start's line", f.CommandsOf(refused)[0], line)
	value, err := exec.CommandContext(t.Context(), "sh", "-c", line+`; printf %s "$OUTBOXD_TABLES"`).Output()
	require.NoError(t, "the line in a shell", err)
	f.StartActive("OUTBOXD_TABLES=" + string(value))
	f.Exec(`INSERT INTO "Outbox" VALUES (1, 'order-7', '{}')`)
	f.WaitKey("order-7")
}
