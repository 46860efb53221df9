package message

import (
	"slices"
	"testing"
)

func TestWholeScriptsCanBePasted(t *testing.T) {
	t.Parallel()
	for fix, want := range map[string][]string{
		`replace it: BEGIN; LOCK TABLE "t"; ALTER TABLE "t" RENAME TO "u"; COMMIT; then start again`: {"BEGIN;", `LOCK TABLE "t";`, `ALTER TABLE "t" RENAME TO "u";`, "COMMIT;"},
		`psql 'postgres://?host=db' -c 'ALTER_REPLICATION_SLOT "s" (FAILOVER true)'`:                 {`psql 'postgres://?host=db' -c 'ALTER_REPLICATION_SLOT "s" (FAILOVER true)'`},
	} {
		if got := Steps(fix)[0].Commands; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", fix, got, want)
		}
	}
}
