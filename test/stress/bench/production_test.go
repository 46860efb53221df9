package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	roundTrip     = 5 * time.Millisecond
	scramUser     = "relay"
	scramPassword = "relay-scram-pw"
)

// BenchmarkProduction publishes the Postgres backlog over TLS with SCRAM, to three brokers with three replicas.
// The database and the brokers are a round trip of 5 ms away from the relay.
func BenchmarkProduction(b *testing.B) {
	n := newNetwork(b)
	warmBroker(b, n.clientOptions(b, scramPassword)...)
	for _, line := range n.lines {
		line.SetRoundTrip(roundTrip)
	}
	n.verifyKafka(b)
	n.verifyPostgres(b)

	settings := n.outboxd()
	atLeastOnce := newContender(b, n.db, byOutboxd, settings)
	atLeastOnce.relay = kafkaCheckpoint{settings} // the default, whose saves cross the network too
	all := []*contender{atLeastOnce, atLeastOnce.exactlyOnce(settings)}
	if !*skipDebezium {
		all = append(all, newContender(b, n.db, byDebezium, n.debezium()))
	}
	fill(b, n.db, backlogShape{n: *events, perTx: 10})
	l := newBacklog(b, "production", n.db)
	if *warmFor > 0 { // the brokers' code for large batches and for transactions
		l.warmUp(b, all[0])
		l.warmUp(b, all[1])
	}
	for round := range *rounds {
		for _, c := range all {
			before := n.forwarded()
			s := l.drain(b, c)
			for i, after := range n.forwarded() {
				if after-before[i] < int64(l.n) {
					b.Fatalf("%s bypassed the delay line at %s", c.program, n.lines[i].Addr())
				}
			}
			record(b, round, s)
		}
	}
}

// network is a database and a cluster behind delay lines. The benchmark's own clients connect directly.
type network struct {
	db                  *harness.Postgres
	source              *url.URL // of the database, through its line
	brokers             []string // their lines
	databaseCA, kafkaCA string   // PEM files
	lines               []*faultproxy.DelayLine
}

// newNetwork starts a Postgres server, and the service kafka-tls unless it is running. Both end with the benchmark,
// because they would take CPU from other workloads.
func newNetwork(b *testing.B) *network {
	b.Helper()
	harness.Setenv(b, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(b, "OUTBOXD_TEST_KAFKA_TLS"))
	if conn, err := net.Dial("tcp", harness.Brokers(b)[0]); err == nil {
		_ = conn.Close()
	} else {
		b.Cleanup(func() { harness.Ctl(b, "discard", "kafka-tls") })
		harness.Ctl(b, "start", "kafka-tls")
	}
	n := &network{kafkaCA: filepath.Join(harness.RequireEnv(b, "OUTBOXD_TEST_KAFKA_TLS_CERTIFICATES"), "ca.pem")}
	for pair := range strings.SplitSeq(harness.RequireEnv(b, "OUTBOXD_TEST_KAFKA_TLS_PROXIED"), ",") {
		advertised, bound, _ := strings.Cut(pair, "=")
		n.brokers = append(n.brokers, n.addLine(b, advertised, bound))
	}
	n.createKafkaUser(b)

	harness.Exclusive(b, "postgres")
	b.Cleanup(func() { harness.Ctl(b, "stop", "postgres") })
	n.db = newPostgres(b)
	authority := harness.NewAuthority(b)
	n.db.PrependHBARule(b, "hostnossl all cdc all reject")
	n.db.EnableTLS(b, authority, "127.0.0.1", 24*time.Hour)
	n.databaseCA = authority.File
	var err error
	if n.source, err = url.Parse(n.db.URL("cdc")); err != nil {
		b.Fatal(err)
	}
	n.source.Host = n.addLine(b, "127.0.0.1:0", n.db.Addr())
	n.source.RawQuery = url.Values{"sslmode": {"verify-full"}, "sslrootcert": {n.databaseCA}}.Encode()
	return n
}

func (n *network) addLine(b *testing.B, addr, target string) string {
	b.Helper()
	line, err := faultproxy.NewDelayLine(addr, target)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(line.Close)
	n.lines = append(n.lines, line)
	return line.Addr()
}

func (n *network) forwarded() (bytes []int64) {
	for _, line := range n.lines {
		bytes = append(bytes, line.Forwarded())
	}
	return bytes
}

func (n *network) createKafkaUser(b *testing.B) {
	b.Helper()
	admin := kadm.NewClient(newClient(b))
	defer admin.Close()
	altered, err := admin.AlterUserSCRAMs(b.Context(), nil, []kadm.UpsertSCRAM{{User: scramUser, Password: scramPassword, Mechanism: kadm.ScramSha512, Iterations: 4096}})
	if err != nil || !altered.Ok() {
		b.Fatalf("create the SCRAM user: %v, %v", err, altered.Error())
	}
	for _, broker := range n.brokers {
		client := newClient(b, append(n.clientOptions(b, scramPassword), kgo.SeedBrokers(broker))...)
		harness.Eventually(b, broker+" accepts the SCRAM user", func() bool { return client.Ping(b.Context()) == nil })
		client.Close()
	}
}

// clientOptions makes a Kafka client connect as the relays do.
func (n *network) clientOptions(b *testing.B, password string) []kgo.Opt {
	b.Helper()
	roots := x509.NewCertPool()
	if pem, err := os.ReadFile(n.kafkaCA); err != nil || !roots.AppendCertsFromPEM(pem) {
		b.Fatalf("read %s: %v", n.kafkaCA, err)
	}
	return []kgo.Opt{kgo.SeedBrokers(n.brokers...), kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(scram.Auth{User: scramUser, Pass: password}.AsSha512Mechanism())}
}

func (n *network) outboxd() outboxd {
	return outboxd{
		"OUTBOXD_SOURCE_URL": n.source.String(), "OUTBOXD_KAFKA_BROKERS": strings.Join(n.brokers, ","),
		"OUTBOXD_KAFKA_TLS": "on", "OUTBOXD_KAFKA_TLS_CA_FILE": n.kafkaCA,
		"OUTBOXD_KAFKA_SASL_MECHANISM": "SCRAM-SHA-512", "OUTBOXD_KAFKA_SASL_USERNAME": scramUser, "OUTBOXD_KAFKA_SASL_PASSWORD": scramPassword,
	}
}

// debezium adds a longer linger to the settings for throughput, because each request now costs TLS and replication.
func (n *network) debezium() debezium {
	d := debezium{heap: heaps()[0].size, worker: map[string]string{"bootstrap.servers": strings.Join(n.brokers, ",")}}
	for _, client := range []string{"", "producer.", "admin."} {
		d.worker[client+"security.protocol"], d.worker[client+"sasl.mechanism"] = "SASL_SSL", "SCRAM-SHA-512"
		d.worker[client+"ssl.truststore.type"], d.worker[client+"ssl.truststore.location"] = "PEM", n.kafkaCA
		d.worker[client+"sasl.jaas.config"] = fmt.Sprintf("org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=%q;", scramUser, scramPassword)
	}
	d.connector = map[string]string{
		"database.port": n.source.Port(), "database.sslmode": "verify-full", "database.sslrootcert": n.databaseCA,
		"producer.override.linger.ms": "50",
	}
	return d
}

// verifyKafka checks the replication, the authentication and the round trip.
func (n *network) verifyKafka(b *testing.B) {
	b.Helper()
	client := newClient(b, n.clientOptions(b, scramPassword)...)
	defer client.Close()
	topic := harness.Unique("replicas-")
	harness.DeleteTopicsLater(b, topic)
	created, err := kadm.NewClient(client).CreateTopic(b.Context(), 1, -1, nil, topic)
	if minISR := created.Configs["min.insync.replicas"]; err != nil || created.ReplicationFactor != 3 || minISR.MaybeValue() != "2" {
		b.Fatalf("a new topic has %d replicas and min.insync.replicas=%s: %v", created.ReplicationFactor, minISR.MaybeValue(), err)
	}
	stranger := newClient(b, n.clientOptions(b, "wrong")...)
	defer stranger.Close()
	if stranger.Ping(b.Context()) == nil {
		b.Fatal("Kafka accepts a wrong password")
	}
	verifyRoundTrip(b, "Kafka", func() error { return client.Ping(b.Context()) })
}

// verifyPostgres checks that TLS is required, and the round trip.
func (n *network) verifyPostgres(b *testing.B) {
	b.Helper()
	if _, err := pgconn.Connect(b.Context(), n.db.URL("cdc")+"?sslmode=disable&replication=database"); err == nil {
		b.Fatal("Postgres accepts a connection without TLS")
	}
	conn, err := pgconn.Connect(b.Context(), n.source.String()+"&require_auth=scram-sha-256")
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close(b.Context())
	verifyRoundTrip(b, "Postgres", func() error { return conn.Ping(b.Context()) })
}

func verifyRoundTrip(b *testing.B, server string, ping func() error) {
	b.Helper()
	times := make([]time.Duration, 21)
	for i := range times {
		began := time.Now()
		if err := ping(); err != nil {
			b.Fatalf("ping %s: %v", server, err)
		}
		times[i] = time.Since(began)
	}
	slices.Sort(times)
	if times[0] < roundTrip {
		b.Fatalf("%s responded in %v, want at least %v", server, times[0], roundTrip)
	}
	fmt.Fprintf(os.Stderr, "round trip to %s: at least %v, median %v\n", server, times[0], times[len(times)/2])
}
