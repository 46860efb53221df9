package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestWrongKindOfServerIsNamed(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"mysql", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			f := newFixture(t, on(service))
			for _, mode := range []string{"disable", "prefer", "require"} {
				p := f.start("OUTBOXD_SOURCE_URL=postgres://cdc@" + f.db.Addr() + "/shop?sslmode=" + mode)
				requireExit(t, p, 2, "config_invalid", "is MySQL or MariaDB", "mysql://")
			}
		})
	}
	t.Run("postgres", func(t *testing.T) {
		f := newFixture(t, on("postgres"))
		f.start("OUTBOXD_SOURCE_URL=mysql://cdc@"+f.db.Addr()+"/shop").WaitLog(t, "PostgreSQL needs postgres://", 0)
	})
}

func TestSetupBlamesItsOwnURL(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	for url, code := range map[string]string{
		"postgres://cdc@" + f.db.Addr() + "/postgres": "access_denied",
		f.db.URL("cdc") + "_absent":                   "config_invalid",
		f.db.URL("cdc") + "?no_such_setting=1":        "config_invalid",
	} {
		c := f.command("OUTBOXD_SETUP_URL=" + url)
		c.Args = []string{"setup", "--yes"}
		p := harness.Start(t, c)
		requireExit(t, p, 2, code, "OUTBOXD_SETUP_URL")
		if strings.Contains(p.Log(), "OUTBOXD_SOURCE_") {
			t.Errorf("the error names a variable of the source: %s", p.Log())
		}
	}
}

func TestOversizedEventPrintsTheCommandsThatPublishIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	p := f.startActive()
	f.commitEvent("large", 2_000_000)
	requireExit(t, p, 4, "event_refused", "the limit is 1 MiB", "outboxd skip --id")
	fix := regexp.MustCompile("`(kafka-configs.sh [^`]+)`.*? (OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=\\w+)").FindStringSubmatch(p.Log())
	if fix == nil {
		t.Fatal("the error lacks the command or the setting")
	}
	harness.RunKafkaCommand(t, fix[1])
	f.start(fix[2])
	f.waitDelivered()
}
