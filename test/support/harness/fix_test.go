package harness

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/advice"
)

func TestCommandsInFindsEachCommandOfAFix(t *testing.T) {
	fix := advice.Join(
		advice.SQL("", "GRANT SELECT ON `shop`.`outbox` TO 'a;b'@'%'"),
		advice.Do("`outboxd check` shows whether a GRANT is missing."),
		advice.SQL("As the owner:", "BEGIN", `ALTER TABLE "a;b" ADD c int; -- rewrites it`, "COMMIT"),
		advice.Run("Then run:", "outboxd skip 'a`b'", "OUTBOXD_START=now outboxd run"),
		advice.SQL("Or:", "SELECT pg_reload_conf()"))
	if got := CommandsIn(fix.String()); !slices.Equal(got, fix.Commands()) {
		t.Errorf("found %q in %s", got, fix)
	}
}
