package kafkaconn

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
)

func clusterAt(host string, sasl SASL) Cluster {
	return Cluster{Brokers: []string{host + ":9093"}, Security: Security{SASL: &sasl}}
}

func TestEventHubsHostKeepsNegotiatedVersions(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that nothing is dialed
	c := Cluster{Brokers: []string{"shop.servicebus.windows.net:9093"}}
	client, err := c.NewClient(c.SaramaConfig(ctx))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if v := client.Config().Version; !v.IsAtLeast(sarama.V2_8_0_0) || v.IsAtLeast(sarama.V3_9_0_0) {
		t.Errorf("version %v", v)
	}
}

func TestGrantUsesTheProvidersTerms(t *testing.T) {
	t.Parallel()
	oauth, scram := SASL{Mechanism: OAuthBearer}, SASL{Mechanism: ScramSHA512, Username: "app"}
	const iam = "allow kafka-cluster:DescribeTopic, kafka-cluster:ReadData, kafka-cluster:WriteData on arn:aws:kafka:REGION:ACCOUNT:topic/CLUSTER/UUID/events.*"
	for _, c := range []struct {
		host string
		sasl SASL
		want string
	}{
		{"kafka.internal", SASL{Mechanism: OAuthBearer, AWSIAM: true}, iam},
		{"boot-a.c1.kafka-serverless.eu-west-1.amazonaws.com", oauth, iam},
		{"b-1.shop.a.c2.kafka.eu-west-1.amazonaws.com", oauth, iam},
		{"b-1.shop.a.c2.kafka.eu-west-1.amazonaws.com", scram, "--allow-principal User:app"},
		{"kafka-1.elb.eu-west-1.amazonaws.com", oauth, "User:SUBJECT-OF-THE-TOKEN"},
		{"pkc-1.eu-west-1.aws.confluent.cloud", scram, "User:SERVICE-ACCOUNT-OR-POOL-ID"},
		{"Shop.ServiceBus.Windows.Net.", oauth, "Send and Listen"},
		{"shop.servicebus.windows.net.example.com", scram, "--allow-principal User:app"},
	} {
		if got := clusterAt(c.host, c.sasl).Grant("Read Write", Topic, "events.*"); !strings.Contains(got, c.want) {
			t.Errorf("%s with %s: %s; want %s", c.host, c.sasl.Mechanism, got, c.want)
		}
	}
	if got := iamGrant("Write", TransactionalID, "shop"); !strings.Contains(got, "AlterTransactionalId on arn:aws:kafka:REGION:ACCOUNT:transactional-id/CLUSTER/UUID/shop") {
		t.Error(got)
	}
}

// recordingTokens records the tokens that were refused.
type recordingTokens struct{ refused []string }

func (*recordingTokens) Token(context.Context) (string, error) { return "token", nil }
func (r *recordingTokens) Refused(token string)                { r.refused = append(r.refused, token) }

// rejectAuthentication accepts a SASL handshake and rejects the next message without a challenge, as MSK does.
func rejectAuthentication(c net.Conn, reason string) {
	rejection := appendString(binary.BigEndian.AppendUint16(nil, uint16(sarama.ErrSASLAuthenticationFailed)), reason)
	respondToAuthentication(c, append(rejection, make([]byte, 4+8)...))
}

// respondToAuthentication accepts a SASL handshake, responds to the next message, and closes the connection.
func respondToAuthentication(c net.Conn, response []byte) {
	defer c.Close()
	for _, body := range [][]byte{make([]byte, 2+4), response} {
		var header [12]byte // size, API key and version, correlation ID
		if _, err := io.ReadFull(c, header[:]); err != nil {
			return
		}
		_, _ = io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(header[:]))-8)
		_, _ = c.Write(slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(4+len(body))), header[8:], body))
	}
}

func TestMSKRejectionsAreClassified(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reason  string
		fix     string // empty: temporary
		refused bool
	}{
		{"[id]: Too many connects", "", false},
		{"[id]: Session too short", "", true},
		{"[id]: Access denied", "kafka-cluster:Connect", true},
	} {
		tokens := &recordingTokens{}
		sasl := SASL{Mechanism: OAuthBearer, Tokens: tokens, AWSIAM: true, AllowPlaintext: true}
		near, peer := net.Pipe()
		go rejectAuthentication(peer, c.reason)
		_, err := authenticate(t.Context(), Security{SASL: &sasl}, near, "broker:9098", time.Minute)
		err = newDialer(t.Context(), clusterAt("broker", sasl)).diagnose(t.Context(), "broker:9098", err)
		if f := fault.As(err); err == nil || !strings.Contains(err.Error(), c.reason) || (f == nil) != (c.fix == "") || f != nil && !strings.Contains(f.Fix.String(), c.fix) {
			t.Errorf("%s: %#v", c.reason, err)
		}
		if slices.Equal(tokens.refused, []string{"token"}) != c.refused {
			t.Errorf("%s: refused %q", c.reason, tokens.refused)
		}
	}
}

// A broker may delay the error that follows its challenge for longer than the client waits, or only close the connection.
func TestChallengeAloneRefusesTheToken(t *testing.T) {
	t.Parallel()
	tokens := &recordingTokens{}
	near, peer := net.Pipe()
	const challenge = `{"status":"invalid_token"}`
	go respondToAuthentication(peer, slices.Concat(make([]byte, 2+2), binary.BigEndian.AppendUint32(nil, uint32(len(challenge))), []byte(challenge), make([]byte, 8)))
	sasl := &SASL{Mechanism: OAuthBearer, Tokens: tokens, AllowPlaintext: true}
	_, err := authenticate(t.Context(), Security{SASL: sasl}, near, "broker:9092", time.Minute)
	if err == nil || !slices.Equal(tokens.refused, []string{"token"}) {
		t.Errorf("refused %q, error %v", tokens.refused, err)
	}
}

// Hosted clusters need --command-config, which users append. It would not reach the first of two commands.
func TestCreateCommandForHostedClustersIsOneCommand(t *testing.T) {
	t.Parallel()
	for host, hosted := range map[string]bool{
		"pkc-1.eu-west-1.aws.confluent.cloud":                true,
		"boot-a.c1.kafka-serverless.eu-west-1.amazonaws.com": true,
		"abc.any.eu-west-2.mpx.prd.cloud.redpanda.com":       true,
		"b-1.shop.a.c2.kafka.eu-west-1.amazonaws.com":        false,
		"kafka.internal": false,
	} {
		c := clusterAt(host, SASL{})
		got := c.CreateCommand(CheckpointTopic("checkpoints", 0))
		if !strings.Contains(got, "--config cleanup.policy=compact") || strings.Contains(got, "||") == hosted || strings.Contains(got, "segment.bytes") == hosted {
			t.Errorf("%s: %s", host, got)
		}
		for _, s := range []TopicSpec{EventTopic("events", 0, 0, 1<<20), DeadLetterTopic("dead", 0, 1<<20)} {
			if got := c.CreateCommand(s); !strings.Contains(got, "max.message.bytes") || hosted && strings.Contains(got, "||") {
				t.Errorf("%s: %s", host, got)
			}
		}
	}
}
