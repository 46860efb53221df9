package e2e

import (
	"bufio"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/harness"
)

// canarySecret contains characters that need escaping in URLs and in JSON.
const marked = `C4n4ry/"+%&ü:@pass`

// No failure reveals a secret in the log, command output, HTTP responses, the web page or a stack dump. The harness
// scans every process of every test for secrets and payloads; this test covers the failures that no other test causes.
func TestNoSecretIsTold(t *testing.T) {
	t.Parallel()
	pg, my := newFixture(t, on("postgres")), newFixture(t, on("mysql"))
	in := func(s *fixture, rest string) string { // the fixture's URL with canarySecret as the password
		login, host, _ := strings.Cut(s.env["OUTBOXD_SOURCE_URL"], "@")
		scheme, _, _ := strings.Cut(login, "://")
		return "OUTBOXD_SOURCE_URL=" + scheme + "://cdc:" + url.PathEscape(marked) + "@" + host + rest
	}
	key := filepath.Join(t.TempDir(), "client")
	harness.NewAuthority(t).Issue(t, key+".crt", key+".key", "client", "", time.Hour)
	const plain = "OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true"
	for name, c := range map[string]struct {
		s        *fixture
		settings []string
	}{
		"rejected by Postgres":       {pg, []string{in(pg, "")}},
		"rejected by MySQL":          {my, []string{in(my, "")}},
		"a database without TLS":     {pg, []string{in(pg, "?sslmode=verify-full&sslpassword="+url.QueryEscape(marked))}},
		"no such parameter":          {my, []string{in(my, "?password="+url.QueryEscape(marked))}},
		"malformed URL":              {pg, []string{"OUTBOXD_SOURCE_URL=postgres://cdc:" + marked + "@127.0.0.1:port/shop"}},
		"no scheme":                  {pg, []string{"OUTBOXD_SOURCE_URL=cdc:" + marked + "@127.0.0.1/shop"}},
		"separate password variable": {my, []string{"OUTBOXD_SOURCE_PASSWORD=" + marked}},
		"unresolvable host":          {pg, []string{"OUTBOXD_SOURCE_URL=postgres://cdc:" + url.PathEscape(marked) + "@no.invalid/shop"}},
		"a broker without SASL":      {pg, []string{"OUTBOXD_KAFKA_SASL_MECHANISM=PLAIN", "OUTBOXD_KAFKA_SASL_USERNAME=u", "OUTBOXD_KAFKA_SASL_PASSWORD=" + marked, plain}},
		"unreachable token endpoint": {pg, []string{"OUTBOXD_KAFKA_SASL_MECHANISM=OAUTHBEARER", "OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL=http://" + harness.FreeAddr(t) + "/token",
			"OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID=u", "OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_SECRET=" + marked, plain}},
		"a broker without TLS":        {pg, []string{"OUTBOXD_KAFKA_TLS=true", "OUTBOXD_KAFKA_TLS_CERT_FILE=" + key + ".crt", "OUTBOXD_KAFKA_TLS_KEY_FILE=" + key + ".key"}},
		"certificate and key swapped": {pg, []string{"OUTBOXD_KAFKA_TLS=true", "OUTBOXD_KAFKA_TLS_CERT_FILE=" + key + ".key", "OUTBOXD_KAFKA_TLS_KEY_FILE=" + key + ".crt"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := c.s.command(append(c.settings, "OUTBOXD_HTTP_TOKEN="+marked, "OUTBOXD_CHECKPOINT=file:"+filepath.Join(t.TempDir(), "place"), "OUTBOXD_START=now")...)
			command.Dir = ""
			p := harness.Start(t, command)
			harness.Eventually(t, "the process exits or reports an error", func() bool { return !p.Running() || p.Status()["error"] != nil })
			for _, path := range []string{"/", "/readyz", "/metrics"} {
				p.Get(path)
			}
			if news, err := http.Get(p.HTTP + "/events"); err == nil {
				text, _ := bufio.NewReader(news.Body).ReadString('\n')
				_ = news.Body.Close()
				if strings.Contains(text, "C4n4ry") {
					t.Errorf("the page's event stream leaks a secret: %s", text)
				}
			}
			p.Signal(syscall.SIGQUIT) // prints the same stack dump as a crash
			p.Wait(t)
			for _, args := range [][]string{{"check"}, {"config"}, {"config", "--json"}, {"setup", "--dry-run"}} {
				command.Args = args
				harness.Start(t, command).Wait(t)
			}
		})
	}
}

// A payload is not revealed even when it is the cause of a rejection.
func TestNoPayloadIsTold(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ setting, payload string }{
		"headers":                 {"OUTBOXD_COLUMN_HEADERS=payload", `[{"order_id": 1}]`},
		"a member":                {"OUTBOXD_COLUMN_AGGREGATE_ID=payload:$.order", `{"order": {"order_id": 1}}`},
		"a partition":             {"OUTBOXD_COLUMN_PLACEMENT=payload:partition", `{"order_id": 1}`},
		"a timestamp":             {"OUTBOXD_COLUMN_TIMESTAMP=payload", `{"order_id": 1}`},
		"too large":               {"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1KiB", `{"order_id": "` + strings.Repeat("x", 2000) + `"}`},
		"too large for the topic": {"OUTBOXD_KAFKA_COMPRESSION=none", `{"order_id": "` + strings.Repeat("x", 30000) + `"}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, on("postgres")).limited()
			s.steerable()
			s.env["OUTBOXD_ON_STOP"] = "hold"
			setting, value, _ := strings.Cut(c.setting, "=")
			s.env[setting] = value
			p := s.start()
			harness.Eventually(t, "the process is ready or has rejected the setting", func() bool { code, _ := p.Get("/readyz"); return code == 200 || !p.Running() })
			if !p.Running() {
				requireExit(t, p, 2, "table_unusable")
				return
			}
			s.exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('`+s.types[0]+`', '1', 'made', $1)`, c.payload)
			s.inState(p, "held")
			for _, path := range []string{"/", "/metrics"} {
				p.Get(path)
			}
			s.run(0, "status")
			s.run(0, "checkpoint", "show")
			s.run(0, "check")
		})
	}
}
