package examples

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// useSecuredBroker makes the test and outboxd connect to kafka-secure, as its administrator.
func useSecuredBroker(t *testing.T) {
	t.Helper()
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE"))
}

func newAdmin(t *testing.T) *kadm.Client {
	t.Helper()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(admin.Close)
	return admin
}

// newConsumerUser creates a SCRAM user that is named after its group, and returns the variables that connect a
// consumer as that user. The harness fails the test if the consumer prints the password.
func newConsumerUser(t *testing.T, admin *kadm.Client, group string) map[string]string {
	t.Helper()
	password := harness.Unique(`a "quoted" \ $pass;word=`) // JAAS gives these characters a meaning
	altered, err := admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: group, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}})
	expect.NoError(t, "request the user", err)
	expect.NoError(t, "create the user", altered.Error())
	return map[string]string{
		"KAFKA_BROKERS":  harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_SASL_SSL"),
		"KAFKA_CA_FILE":  filepath.Join(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_CERTIFICATES"), "ca.pem"),
		"KAFKA_USERNAME": group,
		"KAFKA_PASSWORD": password,
	}
}

// grantConsumerACLs runs the manual's command for a user of newConsumerUser.
func grantConsumerACLs(t *testing.T, group, topic string) {
	t.Helper()
	blocks := harness.ReadPage(t, "operate/production.md",
		"kafka.example:9093", harness.Brokers(t)[0],
		"--command-config admin.properties", "",
		"statements", group,
		"outbox.event.order", topic,
	).Blocks(t, "Kafka", "sh")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, " --consumer ") })
	if i < 0 {
		t.Fatal("the page has no command that grants a consumer's ACLs")
	}
	harness.RunKafkaCommand(t, blocks[i])
}

func TestSpringConsumesFromSecuredBroker(t *testing.T) {
	t.Parallel()
	const topic = "outbox.event.account"
	useSecuredBroker(t)
	db, admin, group := harness.NewPostgres(t, "postgres"), newAdmin(t), harness.Unique("example-")
	harness.CreateTopics(t, 1, topic)
	env := newConsumerUser(t, admin, group)
	grantConsumerACLs(t, group, topic)
	harness.ProduceCopy(t, checker.Record{
		Topic: topic, Key: []byte("alice"), Value: []byte(`{"account": "alice", "amount": 42, "balance": 42}`),
		Headers: []checker.Header{{Name: "id", Value: []byte("1")}, {Name: "eventType", Value: []byte("Deposited")}},
	})

	maps.Copy(env, map[string]string{
		"SPRING_PROFILES_ACTIVE":         "secured",
		"SPRING_KAFKA_CONSUMER_GROUP_ID": group,
		"SPRING_DATASOURCE_URL":          "jdbc:postgresql://" + db.Addr() + "/" + db.Name,
		"SPRING_DATASOURCE_USERNAME":     "cdc",
		"SPRING_DATASOURCE_PASSWORD":     "cdc-pw",
		"SERVER_PORT":                    "0",
		"LOGGING_LEVEL_ORG_APACHE_KAFKA": "info", // the client then logs its settings
	})
	java := harness.Output(t, filepath.Join(checkout(t), "test/support/services/ctl"), "tool", "spring") + "/bin/java"
	classPath := harness.Output(t, "../spring/build", t.TempDir())
	service := start(t, javaCommand(java, classPath, "com.example.accounts.Application"), env)

	harness.Eventually(t, "the service has committed the event's offset", func() bool {
		if !service.Running() {
			t.Fatalf("the service exited:\n%s", service.Stdout())
		}
		offsets, err := admin.FetchOffsets(t.Context(), group)
		return err == nil && offsets[topic][0].At == 1
	})
	expect.Equal(t, "the statement's total", db.Int(t, "SELECT sum(amount) FROM statement_lines"), 42)
}
