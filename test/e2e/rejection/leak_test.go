package rejection

import (
	"bufio"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// canarySecret contains characters that need escaping in URLs and in JSON.
const canarySecret = `C4n4ry/"+%&ü:@pass`

// No failure reveals a secret in the log, command output, HTTP responses, the web page or a stack dump. The harness
// scans every process of every test for secrets and payloads; this test covers the failures that no other test causes.
//
//test:tier core
func TestFailuresLeakNoSecrets(t *testing.T) {
	t.Parallel()
	pg, my := e2e.NewFixture(t, e2e.On("postgres")), e2e.NewFixture(t, e2e.On("mysql"))
	canaryURL := func(f *e2e.Fixture, rest string) string { // the fixture's URL with canarySecret as the password
		userinfo, host, _ := strings.Cut(f.Env["OUTBOXD_SOURCE_URL"], "@")
		scheme, _, _ := strings.Cut(userinfo, "://")
		return "OUTBOXD_SOURCE_URL=" + scheme + "://cdc:" + url.PathEscape(canarySecret) + "@" + host + rest
	}
	key := filepath.Join(t.TempDir(), "client")
	harness.NewAuthority(t).Issue(t, key+".crt", key+".key", "client", "", time.Hour)
	const plain = "OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true"
	for name, c := range map[string]struct {
		f        *e2e.Fixture
		settings []string
	}{
		"rejected by Postgres":       {pg, []string{canaryURL(pg, "")}},
		"rejected by MySQL":          {my, []string{canaryURL(my, "")}},
		"a database without TLS":     {pg, []string{canaryURL(pg, "?sslmode=verify-full&sslpassword="+url.QueryEscape(canarySecret))}},
		"no such parameter":          {my, []string{canaryURL(my, "?passphrase="+url.QueryEscape(canarySecret))}},
		"malformed URL":              {pg, []string{"OUTBOXD_SOURCE_URL=postgres://cdc:" + canarySecret + "@127.0.0.1:port/shop"}},
		"no scheme":                  {pg, []string{"OUTBOXD_SOURCE_URL=cdc:" + canarySecret + "@127.0.0.1/shop"}},
		"separate password variable": {my, []string{"OUTBOXD_SOURCE_PASSWORD=" + canarySecret}},
		"unresolvable host":          {pg, []string{"OUTBOXD_SOURCE_URL=postgres://cdc:" + url.PathEscape(canarySecret) + "@no.invalid/shop"}},
		"a broker without SASL":      {pg, []string{"OUTBOXD_KAFKA_SASL_MECHANISM=PLAIN", "OUTBOXD_KAFKA_SASL_USERNAME=u", "OUTBOXD_KAFKA_SASL_PASSWORD=" + canarySecret, plain}},
		"unreachable token endpoint": {pg, []string{"OUTBOXD_KAFKA_SASL_MECHANISM=OAUTHBEARER", "OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL=http://" + harness.FreeAddr(t) + "/token",
			"OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID=u", "OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_SECRET=" + canarySecret, plain}},
		"a broker without TLS":        {pg, []string{"OUTBOXD_KAFKA_TLS=true", "OUTBOXD_KAFKA_TLS_CERT_FILE=" + key + ".crt", "OUTBOXD_KAFKA_TLS_KEY_FILE=" + key + ".key"}},
		"certificate and key swapped": {pg, []string{"OUTBOXD_KAFKA_TLS=true", "OUTBOXD_KAFKA_TLS_CERT_FILE=" + key + ".key", "OUTBOXD_KAFKA_TLS_KEY_FILE=" + key + ".crt"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := c.f.Command(append(c.settings, "OUTBOXD_HTTP_TOKEN="+canarySecret, "OUTBOXD_CHECKPOINT=file:"+filepath.Join(t.TempDir(), "place"), "OUTBOXD_START=now")...)
			command.Dir = ""
			p := harness.Start(t, command)
			harness.Eventually(t, "the process exits or reports an error", func() bool { return !p.Running() || p.Status()["error"] != nil })
			for _, path := range []string{"/", "/readyz", "/metrics"} {
				p.Get(path)
			}
			if stream, err := http.Get(p.HTTP + "/events"); err == nil {
				text, _ := bufio.NewReader(stream.Body).ReadString('\n')
				_ = stream.Body.Close()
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
//
//test:tier core
func TestRejectionsLeakNoPayloads(t *testing.T) {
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
			f := e2e.NewFixture(t, e2e.On("postgres")).WithLimitedTopics()
			f.EnableCommands()
			f.Env["OUTBOXD_ON_STOP"] = "hold"
			setting, value, _ := strings.Cut(c.setting, "=")
			f.Env[setting] = value
			p := f.Start()
			harness.Eventually(t, "the process is ready or has rejected the setting", func() bool { code, _ := p.Get("/readyz"); return code == 200 || !p.Running() })
			if !p.Running() {
				e2e.RequireExit(t, p, 2, "table_unusable")
				return
			}
			f.Exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('`+f.Types[0]+`', '1', 'made', $1)`, c.payload)
			f.WaitState(p, "held")
			for _, path := range []string{"/", "/metrics"} {
				p.Get(path)
			}
			f.Run(0, "status")
			f.Run(0, "checkpoint", "show")
			f.Run(0, "check")
		})
	}
}

// The image and the chart listen on every address, with no view token. The commands that have the token still see keys.
func TestOpenListenerShowsNoKeys(t *testing.T) {
	t.Parallel()
	const key = "ada-lovelace"
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.WithDeadLetter()
	f.WithLimitedTopics()
	loopback := f.Env["OUTBOXD_HTTP_ADDR"]
	p := f.Start("OUTBOXD_HTTP_ADDR=" + strings.TrimPrefix(loopback, "127.0.0.1"))
	p.HTTP = "http://" + loopback
	p.WaitActive(t)
	f.CommitEvent(key, 10)
	f.CommitEvent(key, 30000)
	harness.Eventually(t, "the event is parked", func() bool { return f.ParkedList()[f.Topics[0]+"/"+key] == 1 })

	for _, path := range []string{"/", "/status", "/readyz", "/metrics"} {
		_, body := p.Get(path)
		e2e.RequireText(t, body, key, false)
	}
	stream, err := http.Get(p.HTTP + "/events")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Body.Close() }()
	lines := bufio.NewScanner(stream.Body)
	for lines.Scan() && !strings.Contains(lines.Text(), `"size"`) { // until the recent events
		e2e.RequireText(t, lines.Text(), key, false)
	}
	e2e.RequireText(t, lines.Text(), key, false)
	e2e.RequireText(t, lines.Text(), `"hidden"`, true)
}
