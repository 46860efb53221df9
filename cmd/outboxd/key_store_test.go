package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestEveryTLSFileSettingExplainsAKeyStoreOnce(t *testing.T) {
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store.p12")
	if err := os.WriteFile(store, []byte("\x30\x82\x03\x12\x02\x01\x03\x30\x82"), 0o600); err != nil {
		t.Fatal(err)
	}
	broker, err := net.Listen("tcp", "127.0.0.1:0") // Kafka's files are loaded for each connection
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	kafka := "CHECKPOINT=kafka:checkpoints KAFKA_TLS=on KAFKA_BROKERS=" + broker.Addr().String() + " "
	const (
		postgres = "SOURCE_URL=postgres://relay@127.0.0.1:1/shop?sslmode=require&"
		mysql    = "SOURCE_URL=mysql://relay@127.0.0.1:1/shop?"
		registry = "PAYLOAD_FORMAT=avro SCHEMA_REGISTRY_URL=https://127.0.0.1:1 "
	)
	for _, settings := range []string{
		kafka + "KAFKA_TLS_CA_FILE=STORE",
		kafka + "KAFKA_TLS_CERT_FILE=STORE KAFKA_TLS_KEY_FILE=STORE",
		registry + "SCHEMA_REGISTRY_TLS_CA_FILE=STORE",
		registry + "SCHEMA_REGISTRY_TLS_CERT_FILE=STORE SCHEMA_REGISTRY_TLS_KEY_FILE=STORE",
		postgres + "sslrootcert=STORE",
		postgres + "sslkey=STORE",
		mysql + "ssl-ca=STORE",
		mysql + "ssl-cert=STORE&ssl-key=STORE",
	} {
		t.Run(settings, func(t *testing.T) {
			t.Parallel()
			environ := env(t)
			for setting := range strings.FieldsSeq(settings) {
				environ = append(environ, "OUTBOXD_"+strings.ReplaceAll(setting, "STORE", store))
			}
			code, stdout, stderr := run(t, environ, "check")
			expect.Equal(t, "exit code", code, 2)
			expect.Equal(t, "several checks of Kafka failed", strings.Count(stdout, "FAIL kafka.") > 1, false)
			if n := strings.Count(stdout+stderr, "openssl pkcs12 -nokeys -clcerts -in "+store); n != 1 {
				t.Errorf("the conversion is printed %d times:\n%s%s", n, stdout, stderr)
			}
		})
	}
}
