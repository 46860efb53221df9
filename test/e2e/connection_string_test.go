package e2e

import (
	"fmt"
	"net/url"
	"testing"
)

func TestConnectsWithTheApplicationsConnectionString(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		u, err := url.Parse(f.env["OUTBOXD_SOURCE_URL"])
		if err != nil {
			t.Fatal(err)
		}
		password, _ := u.User.Password()
		jdbc := fmt.Sprintf("://%s%s?user=%s&password=%s", u.Host, u.Path, u.User.Username(), url.QueryEscape(password))
		forms := []string{
			"jdbc:mysql" + jdbc + "&useSSL=true&serverTimezone=Asia/Tokyo",
			fmt.Sprintf("%s:%s@tcp(%s)%s?parseTime=true", u.User.Username(), password, u.Host, u.Path),
		}
		if f.isPostgres() {
			f.exec("CREATE SCHEMA other; CREATE TABLE other.outbox (LIKE outbox)")
			f.env["OUTBOXD_KAFKA_BROKERS"] = "PLAINTEXT://" + f.env["OUTBOXD_KAFKA_BROKERS"]
			forms = []string{
				u.String() + "?schema=public&connection_limit=5&pool_timeout=2",
				"jdbc:postgresql" + jdbc + "&currentSchema=public&reWriteBatchedInserts=true",
			}
			unknown := forms[1] + "&fetchMode=x"
			requireExit(t, f.start("OUTBOXD_SOURCE_URL="+unknown), 2, "config_invalid", "fetchMode")
			requireExit(t, f.start("OUTBOXD_SOURCE_URL="+forms[1], "OUTBOXD_PURGE_AFTER=7d", "OUTBOXD_MAINTENANCE_URL="+unknown), 2, "config_invalid", "fetchMode", "OUTBOXD_MAINTENANCE_URL")
		}
		for _, form := range forms { // the second continues from the first one's checkpoint
			f.env["OUTBOXD_SOURCE_URL"] = form
			f.deliverAndStop(5)
		}
		f.requireDelivered("connection strings", f.committedEvents(), 0)
	})
}
