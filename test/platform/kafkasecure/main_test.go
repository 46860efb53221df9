// Package kafkasecure tests TLS, SASL, ACLs and idle connections against a secured broker.
package kafkasecure

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	if brokers := os.Getenv("OUTBOXD_TEST_KAFKA_SECURE"); brokers != "" {
		_ = os.Setenv("OUTBOXD_TEST_KAFKA", brokers) // the harness uses this listener as administrator; cannot fail for this value
	}
	harness.Main(m)
}

// listener is the address of one of the broker's listeners: SSL, MTLS, SASL_SSL, SASL_PLAINTEXT.
func listener(t testing.TB, name string) string {
	t.Helper()
	return harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_"+name)
}

// plaintext is the address of the listener without TLS or SASL.
func plaintext(t testing.TB) string { return harness.Brokers(t)[0] }

// authority returns the CA that signed the broker's certificate.
func authority(t testing.TB) *harness.Authority {
	t.Helper()
	folder := harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_CERTIFICATES")
	pair, err := tls.LoadX509KeyPair(filepath.Join(folder, "ca.pem"), filepath.Join(folder, "ca.key"))
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	return harness.AuthorityOf(filepath.Join(folder, "ca.pem"), cert, pair.PrivateKey.(*ecdsa.PrivateKey))
}

// admin runs do as the administrator.
func admin(t testing.TB, do func(context.Context, *kadm.Client) error) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(plaintext(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	if err := do(ctx, kadm.NewClient(client)); err != nil {
		t.Fatalf("administer Kafka: %v", err)
	}
}

// setPassword sets a user's SCRAM password.
func setPassword(t testing.TB, user, password string) {
	t.Helper()
	admin(t, func(ctx context.Context, a *kadm.Client) error {
		for _, mechanism := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
			response, err := a.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: user, Mechanism: mechanism, Iterations: 4096, Password: password}})
			if err == nil {
				err = response.Error()
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// user creates a SCRAM user with a unique name.
func user(t testing.TB) string {
	t.Helper()
	name := harness.Unique("user-")
	setPassword(t, name, name+"-pw")
	return name
}

// allowAll lets a principal do everything.
func allowAll(t testing.TB, principal string) {
	t.Helper()
	admin(t, func(ctx context.Context, a *kadm.Client) error {
		all := kadm.NewACLs().Allow("User:" + principal).AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral).
			Topics("*").Groups("*").TransactionalIDs("*").Clusters().Operations(kadm.OpAll)
		response, err := a.CreateACLs(ctx, all)
		for _, r := range response {
			if err == nil {
				err = r.Err
			}
		}
		return err
	})
}

// writeFile replaces a file atomically, as secret rotation does.
func writeFile(t testing.TB, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
	return path
}

// with returns a copy of env with NAME=VALUE settings added. Each name gets the prefix OUTBOXD_KAFKA_.
func with(env map[string]string, settings ...string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, env)
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		out["OUTBOXD_KAFKA_"+name] = value
	}
	return out
}

func listenTLS(t testing.TB, cert, key string, newest uint16) net.Listener {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS10, MaxVersion: newest}) //nolint:gosec // tests that old versions are rejected
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func escaped(s string) string        { return url.QueryEscape(s) }
func seconds(d time.Duration) string { return strconv.Itoa(int(d / time.Second)) }
