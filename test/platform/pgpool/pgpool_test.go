// Package pgpool runs the binary behind a real Pgpool-II.
package pgpool

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

func TestMain(m *testing.M) { harness.Main(m) }

// Pgpool-II passes on the backend's pid and the startup packet, but not a stream's confirmations. Only setup works
// through it, as through other poolers.
func TestPgpoolIsRefused(t *testing.T) {
	harness.Exclusive(t, "postgres")
	for _, mode := range []string{"streaming_replication", "logical_replication", "native_replication", "snapshot_isolation", "raw"} {
		t.Run(mode, func(t *testing.T) {
			db := harness.NewDatabase(t, "postgres")
			db.CreateOutbox(t, harness.Plain)
			direct := db.URL("cdc")
			o := harness.Outbox{Env: map[string]string{
				"OUTBOXD_SOURCE_URL": strings.Replace(direct, db.Addr(), pgproxy.Pgpool(t, db.Addr(), mode), 1),
				"OUTBOXD_SINK":       "stdout",
				"OUTBOXD_CHECKPOINT": "file:checkpoint.json",
			}}
			for _, command := range []string{"check", "run"} {
				out := strings.Join(strings.Fields(o.Run(t, 2, command)), " ")
				for _, text := range []string{"connection pooler", "Pgpool-II", "the database server itself"} {
					if !strings.Contains(out, text) {
						t.Errorf("the output of outboxd %s lacks %q:\n%s", command, text, out)
					}
				}
			}
			o.Run(t, 0, "setup", "--yes")

			o.Env["OUTBOXD_SOURCE_URL"] = direct // the printed fix
			o.Run(t, 0, "check")
		})
	}
}
