package mysqlsource

import (
	"context"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// The server counts a wrong password even if the client does not wait for the answer. The callers give up a little later
// each time, so that several of them do so during each round trip of the handshake.
func TestAbandonedLoginsDoNotLockAccount(t *testing.T) {
	t.Parallel()
	const roundTrip = 50 * time.Millisecond
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id BIGINT, payload TEXT)")
		user := d.name
		d.exec(t, "CREATE USER "+user+" IDENTIFIED BY 'old'")
		t.Cleanup(func() { _, _ = d.db.Exec("DROP USER " + user) })
		d.exec(t, "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
		if server == "mariadb" {
			d.exec(t, "SET GLOBAL max_password_errors = 2")
			t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL max_password_errors = DEFAULT") })
		} else {
			d.exec(t, "ALTER USER "+user+" FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1")
		}
		proxy := sourcesuite.Proxy(t, d.addr)
		cfg := d.config()
		cfg.URL = "mysql://" + user + ":old@" + proxy.Addr() + "/" + d.name
		s := newSource(t, cfg)
		from := begin(t, s)

		d.exec(t, "ALTER USER "+user+" IDENTIFIED BY 'new'")
		proxy.Delay(faultproxy.ToClient, roundTrip)
		var err error
		for limit := roundTrip; !fault.Is(err, fault.CodeAccessDenied); limit += roundTrip / 5 {
			if limit > 40*roundTrip {
				t.Fatalf("got %v, want %s", err, fault.CodeAccessDenied)
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			_, err = s.Retention(ctx, from)
			cancel()
		}

		cfg.URL = "mysql://" + user + ":new@" + d.addr + "/" + d.name
		if _, err := newSource(t, cfg).Retention(t.Context(), from); err != nil {
			t.Errorf("the new password does not work: %v", err)
		}
	})
}
