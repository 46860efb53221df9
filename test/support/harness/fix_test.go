package harness

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestCommandsInFindsEachCommandOfAFix(t *testing.T) {
	fix := fault.Join(
		fault.SQL("", "GRANT SELECT ON `shop`.`outbox` TO 'a;b'@'%'"),
		fault.Do("`outboxd check` shows whether a GRANT is missing."),
		fault.SQL("As the owner:", "BEGIN", `ALTER TABLE "a;b" ADD c int; -- rewrites it`, "COMMIT"),
		fault.Run("Then run:", "outboxd skip 'a`b'", "OUTBOXD_START=now outboxd run"),
		fault.SQL("Or:", "SELECT pg_reload_conf()"))
	if got := CommandsIn(fix.String()); !slices.Equal(got, fix.Commands()) {
		t.Errorf("found %q in %s", got, fix)
	}
}
