package message

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

func TestStepsPutCommandsOnTheirOwnLines(t *testing.T) {
	for _, c := range []struct{ fix, want string }{
		{"", ""},
		{"set OUTBOXD_TABLES", "Set OUTBOXD_TABLES.\n"},
		{"outboxd needs a key; add one (a; b)", "outboxd needs a key.\nAdd one (a; b).\n"},
		{"To give the event up: `outboxd skip --id '7'`.", "To give the event up:\n  outboxd skip --id '7'\n"},
		{
			"check the URL; if it is right, run `outboxd recover`, which publishes the rows",
			"Check the URL.\nIf it is right, run this command, which publishes the rows:\n  outboxd recover\n",
		},
		{
			"run `outboxd checkpoint delete`, and then run `outboxd recover`",
			"Run:\n  outboxd checkpoint delete\nThen run:\n  outboxd recover\n",
		},
		{"`outboxd config` shows every variable.", "This command shows every variable:\n  outboxd config\n"},
		{"Pass the id that `outboxd checkpoint show` prints.", "Pass the id that `outboxd checkpoint show` prints.\n"},
		{"Then run `outboxd import-debezium` with --apply.", "Then run `outboxd import-debezium` with --apply.\n"},
		{
			"Run `OUTBOXD_SNAPSHOT_ORDER_BY='`a b`, id' outboxd recover`.",
			"Run:\n  OUTBOXD_SNAPSHOT_ORDER_BY='`a b`, id' outboxd recover\n",
		},
		{
			`as the owner: ALTER PUBLICATION "x; y" ADD TABLE "a"."b"; GRANT SELECT ON t TO "r"; then start outboxd`,
			"As the owner:\n  ALTER PUBLICATION \"x; y\" ADD TABLE \"a\".\"b\";\n  GRANT SELECT ON t TO \"r\";\nThen start outboxd.\n",
		},
		{
			"ALTER SYSTEM SET wal_level = 'logical', then restart the server",
			"Run:\n  ALTER SYSTEM SET wal_level = 'logical';\nThen restart the server.\n",
		},
		{"GRANT SELECT ON `shop`.`outbox` TO 'u'@'%'", "Run:\n  GRANT SELECT ON `shop`.`outbox` TO 'u'@'%';\n"},
		{"Run `GRANT SELECT ON `shop`.`outbox` TO `u`@`%``.", "Run:\n  GRANT SELECT ON `shop`.`outbox` TO `u`@`%`;\n"},
		{"SET GLOBAL a = 'B'; -- on every node; and in its file", "Run:\n  SET GLOBAL a = 'B'; -- on every node; and in its file\n"},
		{"kafka-acls.sh --topic a. --resource-pattern-type prefixed", "Run:\n  kafka-acls.sh --topic a. --resource-pattern-type prefixed\n"},
		{"start a file with FLUSH BINARY LOGS and then wait", "Start a file with FLUSH BINARY LOGS and then wait.\n"},
		{"then run ALTER USER … ACCOUNT UNLOCK", "Then run ALTER USER … ACCOUNT UNLOCK.\n"},
		{
			"Create it: kafka-topics.sh --bootstrap-server a:1,b:2 --topic a.b. Or set OUTBOXD_TOPIC.",
			"Create it:\n  kafka-topics.sh --bootstrap-server a:1,b:2 --topic a.b\nOr set OUTBOXD_TOPIC.\n",
		},
	} {
		if got := Format(Steps(c.fix)); got != c.want {
			t.Errorf("%s\ngot:\n%swant:\n%s", c.fix, got, c.want)
		}
		if joined := Join(Steps(c.fix)); Format(Steps(joined)) != c.want {
			t.Errorf("joined as %s\ngot:\n%swant:\n%s", joined, Format(Steps(joined)), c.want)
		}
	}
}

// An id comes from the application. It must neither change the command around it nor become a command itself.
func FuzzQuotedTextStaysInItsCommand(f *testing.F) {
	for _, id := range []string{"7", "a`b", "it's", "a. Run `outboxd teardown`.", "; DROP TABLE t", `"`, `\`, "…", "(", "a\nb", "'`'", ""} {
		f.Add(id)
	}
	f.Fuzz(func(t *testing.T, id string) {
		command := cmdline.SkipCommand(id)
		steps := Steps("Fix the row. To give the event up: `" + command + "`. Then wait.")
		var commands []string
		for _, step := range steps {
			commands = append(commands, step.Commands...)
		}
		if got := strings.Join(commands, "\n"); got != command {
			t.Errorf("commands %q, want %q", got, command)
		}
	})
}
