package startup

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestStartWaitsForAFreeWALSender(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		var senders []*pgconn.PgConn
		for {
			conn, err := pgconn.Connect(t.Context(), f.DB.URL("cdc")+"?replication=database")
			if err != nil {
				break
			}
			senders = append(senders, conn)
		}
		p := f.Start()
		p.WaitLog(t, "max_wal_senders is exhausted", 0)
		for _, conn := range senders {
			_ = conn.Close(t.Context())
		}
		p.WaitActive(t)
		f.Commit(5)
		f.Finish(p, "started without a WAL sender", 0)
	})
}

func TestStartNamesTheSettingThatForbidsPgoutput(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		const setting = "output_plugin_libraries"
		f := e2e.NewFixture(t, v).WithTopics()
		if f.QueryString("SELECT count(*) FROM pg_settings WHERE name = '"+setting+"'") == "0" {
			t.Skip("this minor version lacks the setting")
		}
		f.DeliverAndStop(5)
		defer f.Paste("ALTER SYSTEM RESET "+setting, "SELECT pg_reload_conf()")
		f.Paste("ALTER SYSTEM SET "+setting+" = 'test_decoding', 'wal2json'", "SELECT pg_reload_conf()")
		harness.Eventually(t, "the setting applies", func() bool { return f.QueryString("SHOW "+setting) == "test_decoding, wal2json" })
		e2e.RequireExit(t, f.Start(), 2, "server_setting", setting)

		admin := f.CopyWith("OUTBOXD_SOURCE_URL=" + f.DB.URL("postgres"))
		f.Paste(admin.Problem("pg.replication").Commands...)
		p := f.StartActive()
		expect.Equal(t, "the list", f.QueryString("SHOW "+setting), "test_decoding, wal2json, pgoutput")
		f.Commit(5)
		f.Finish(p, "pgoutput allowed again", 0)
	})
}
