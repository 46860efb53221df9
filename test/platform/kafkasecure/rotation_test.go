package kafkasecure

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// newOutbox returns an outbox whose connector uses the given listener.
func newOutbox(t *testing.T, address string, exactlyOnce bool, settings ...string) *harness.Outbox {
	t.Helper()
	create := harness.NewOutbox
	if exactlyOnce {
		create = harness.NewExactlyOnce
	}
	o := create(t, "postgres", 3)
	o.Env = with(o.Env, append(settings, "BROKERS="+address)...)
	return o
}

// underLoad commits events until done.
func underLoad(t *testing.T, o *harness.Outbox, done func() bool) {
	t.Helper()
	harness.Eventually(t, "the condition holds under load", func() bool {
		o.Commit(t, 5)
		return done()
	})
}

// lostConnections counts the connections to brokers that were lost.
func lostConnections(p *harness.Process) (n int) {
	for _, line := range p.Lines() {
		if line.Msg == "connection to a broker lost" {
			n++
		}
	}
	return n
}

// lostAtStart waits until events flow and returns the connections lost so far. A broker
// may close a connection that is being opened.
func lostAtStart(t *testing.T, o *harness.Outbox, p *harness.Process) int {
	t.Helper()
	o.Commit(t, 50)
	o.Tail.WaitEvents(t, len(o.DB.CommittedEvents(t, harness.Plain.Checker())))
	return lostConnections(p)
}

// The broker expires a session after 2.5 s and disconnects a client that continues
// without reauthenticating (KIP-368).
func TestReauthenticatesOnSameConnection(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		exactlyOnce bool
	}{{"at least once", false}, {"exactly once", true}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			name := user(t)
			allowAll(t, name)
			o := newOutbox(t, listener(t, "SASL_SSL"), c.exactlyOnce, "TLS=on", "TLS_CA_FILE="+authority(t).File,
				"SASL_MECHANISM=SCRAM-SHA-512", "SASL_USERNAME="+name, "SASL_PASSWORD="+name+"-pw")
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			before := lostAtStart(t, o, p)
			start := time.Now()
			underLoad(t, o, func() bool { return time.Since(start) > 20*time.Second }) // without reauthentication at least three would be lost
			o.Finish(t, p, "expiring sessions", 0)
			if n := lostConnections(p) - before; n > 2 { // a stall of one second loses a connection
				t.Errorf("%d connections lost", n)
			}
		})
	}
}

// The password changes first in Kafka, then in the file. In between, outboxd
// logs that authentication fails.
func TestPasswordRotation(t *testing.T) {
	t.Parallel()
	name := user(t)
	allowAll(t, name)
	secret := writeFile(t, filepath.Join(t.TempDir(), "secret"), name+"-pw\n")
	o := newOutbox(t, listener(t, "SASL_SSL"), false, "TLS=on", "TLS_CA_FILE="+authority(t).File,
		"SASL_MECHANISM=SCRAM-SHA-512", "SASL_USERNAME="+name, "SASL_PASSWORD_FILE="+secret)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	seen := 0
	for i, next := range []string{"canary-2", "canary-3"} {
		o.Commit(t, 200)
		setPassword(t, name, next)
		var line harness.Line
		underLoad(t, o, func() bool {
			for n, l := range p.Lines() {
				if n >= seen && strings.Contains(l.Text, "rejected SCRAM-SHA-512 authentication") {
					line, seen = l, n+1
					return true
				}
			}
			return false
		})
		if !strings.Contains(line.Text, "access_denied") || !strings.Contains(line.Text, name) {
			t.Errorf("rotation %d: %s", i, line.Text)
		}
		underLoad(t, o, func() bool {
			status := p.Status()
			return strings.Contains(fmt.Sprint(status["headline"]), "rejected SCRAM-SHA-512 authentication") && strings.Contains(fmt.Sprint(status["todo"]), secret)
		})
		writeFile(t, secret, next+"\n")
		o.Commit(t, 200)
		o.Tail.WaitEvents(t, len(o.DB.CommittedEvents(t, harness.Plain.Checker())))
		seen = len(p.Lines())
	}
	o.Finish(t, p, "two rotations of the password", 0)
	requireNoSecrets(t, p, name+"-pw", "canary-2", "canary-3")
}

// Tokens expire after a few seconds, and the client secret changes.
func TestTokenRotation(t *testing.T) {
	t.Parallel()
	name := harness.Unique("client-")
	allowAll(t, name)
	e := newEndpoint(t, name)
	e.lifetime = 6 * time.Second
	secret := writeFile(t, filepath.Join(t.TempDir(), "secret"), e.secret.Load().(string)+"\n")
	o := newOutbox(t, listener(t, "SASL_SSL"), false, "TLS=on", "TLS_CA_FILE="+authority(t).File,
		"SASL_MECHANISM=OAUTHBEARER", "SASL_OAUTH_TOKEN_URL="+e.URL, "SASL_OAUTH_CLIENT_ID=client:1", "SASL_OAUTH_CLIENT_SECRET_FILE="+secret,
		"SASL_OAUTH_SCOPE=scope-1", "SASL_OAUTH_EXTENSIONS=logicalCluster=one")
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	before := lostAtStart(t, o, p)
	begin := e.issued.Load()
	underLoad(t, o, func() bool { return e.issued.Load() >= begin+3 })
	if n := lostConnections(p) - before; n > 2 { // a stall of one second loses a connection
		t.Errorf("%d connections lost while tokens expired", n)
	}
	refused := e.requests.Load() - e.issued.Load()
	e.secret.Store("canary-4")
	underLoad(t, o, func() bool { return e.requests.Load()-e.issued.Load() > refused })
	writeFile(t, secret, "canary-4\n")
	begin = e.issued.Load()
	underLoad(t, o, func() bool { return e.issued.Load() > begin })
	o.Finish(t, p, "expiring tokens and a new client secret", 0)
	requireNoSecrets(t, p, "canary-4", "secret/+")
}

// Another process replaces the token in the file before each expires.
func TestTokenFileRotation(t *testing.T) {
	t.Parallel()
	name := harness.Unique("client-")
	allowAll(t, name)
	const life = 8 * time.Second
	path := filepath.Join(t.TempDir(), "token")
	replace := func() time.Time {
		writeFile(t, path, harness.KafkaToken(name, life)+"\n")
		return time.Now()
	}
	writeFile(t, path, harness.KafkaToken(name, 10*time.Minute)+"\n") // long enough for a slow start
	o := newOutbox(t, listener(t, "SASL_SSL"), false, "TLS=on", "TLS_CA_FILE="+authority(t).File, "SASL_MECHANISM=OAUTHBEARER", "SASL_OAUTH_TOKEN_FILE="+path)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	before := lostAtStart(t, o, p)
	replaced, times := replace(), 0
	underLoad(t, o, func() bool {
		if time.Since(replaced) > life/2 {
			replaced = replace()
			times++
		}
		return times == 4 // the first two have expired
	})
	if n := lostConnections(p) - before; n > 2 { // a stall of one second loses a connection
		t.Errorf("%d connections lost while tokens were replaced", n)
	}
	o.Finish(t, p, "tokens replaced in their file", 0)
}

// The client certificate is replaced before it expires. So is the trusted CA, first with a
// wrong one. Each new connection uses the current files.
func TestCertificateRotation(t *testing.T) {
	a, dir := authority(t), t.TempDir()
	trusted, err := os.ReadFile(a.File)
	if err != nil {
		t.Fatal(err)
	}
	ca := writeFile(t, filepath.Join(dir, "ca.crt"), string(trusted))
	harness.RestartOnCleanup(t, "kafka-secure")
	allowAll(t, "CN=outboxd")
	cert, key := filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key")
	o := newOutbox(t, listener(t, "MTLS"), false, "TLS=on", "TLS_CA_FILE="+ca, "TLS_CERT_FILE="+cert, "TLS_KEY_FILE="+key)
	a.Issue(t, cert, key, "outboxd", "", 15*time.Second)
	until := time.Now().Add(15 * time.Second)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 200)
	if left := expiry(t, p); left > 15 {
		t.Errorf("the certificate expires in %v seconds", left)
	}
	a.Issue(t, cert, key, "outboxd", "", time.Hour)
	if left := expiry(t, p); left < 600 {
		t.Errorf("the new certificate expires in %v seconds", left)
	}
	underLoad(t, o, func() bool { return time.Now().After(until) })
	other, err := os.ReadFile(harness.NewAuthority(t).File)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, ca, string(other))
	harness.Ctl(t, "stop", "kafka-secure")
	harness.Ctl(t, "start", "kafka-secure")
	o.Commit(t, 200)
	p.WaitLog(t, "OUTBOXD_KAFKA_TLS_CA_FILE lacks the CA", 0)
	harness.Eventually(t, "the status advises on the CA file", func() bool {
		todo, _ := p.Status()["todo"].(string)
		return strings.Contains(todo, "OUTBOXD_KAFKA_TLS_CA_FILE")
	})
	writeFile(t, ca, string(other)+string(trusted))
	o.Finish(t, p, "another client certificate and authority", 0)
}

// expiry returns the certificate's remaining seconds from the metric.
func expiry(t *testing.T, p *harness.Process) float64 {
	t.Helper()
	left, ok := p.Metric("outboxd_tls_certificate_expiry_seconds")
	if !ok {
		t.Error("no outboxd_tls_certificate_expiry_seconds")
	}
	return left
}

// requireNoSecrets fails the test if a secret appears in the log.
func requireNoSecrets(t *testing.T, p *harness.Process, secrets ...string) {
	t.Helper()
	text := p.Log()
	for _, l := range p.Lines() {
		text += l.Text
	}
	for _, s := range secrets {
		if strings.Contains(text, s) {
			t.Errorf("secret %q is in the log", s)
		}
	}
}
