package checkpoints

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A copyCase changes one variable in a copy of a working environment.
type copyCase struct {
	variable string // without OUTBOXD_
	change   string
	only     string // "postgres", or "mysql" for MySQL and MariaDB; empty for all
	// prepare adjusts the original, sets the expectations, and returns the variable's value in the copy.
	prepare func(s *copyScenario) string
}

var copyCases = []copyCase{
	{"SOURCE_URL", "database", "", func(s *copyScenario) string {
		other := s.shareUserWith(neighbor(s.Fixture))
		s.expectForeign(e2e.NewLogOnlyWriter(other, "outbox"))
		return s.urlOf(other)
	}},
	{"SOURCE_URL", "database and user", "mysql", func(s *copyScenario) string {
		other := neighbor(s.Fixture)
		s.expectForeign(e2e.NewLogOnlyWriter(other, "outbox"))
		return other.URL("cdc")
	}},
	{"SOURCE_URL", "database of a pattern", "mysql", func(s *copyScenario) string {
		s.Env["OUTBOXD_TABLES"] = "outbox*"
		other := neighbor(s.Fixture)
		s.expectForeign(e2e.NewLogOnlyWriter(other, "outbox"))
		return other.URL("cdc")
	}},
	{"SOURCE_URL", "database beside a qualified table", "mysql", func(s *copyScenario) string {
		s.Env["OUTBOXD_TABLES"] = e2e.DatabaseName(s.DB) + ".outbox"
		s.standsBy = true
		return s.urlOf(s.shareUserWith(neighbor(s.Fixture)))
	}},
	{"SOURCE_URL", "schema", "postgres", func(s *copyScenario) string {
		s.Exec("CREATE SCHEMA billing AUTHORIZATION cdc")
		s.expectForeign(s.anotherTable("billing.outbox"))
		separator := "?"
		if strings.Contains(s.DB.URL("cdc"), "?") {
			separator = "&"
		}
		s.Env["OUTBOXD_SOURCE_URL"] += separator + "currentSchema=public"
		return s.DB.URL("cdc") + separator + "currentSchema=billing"
	}},
	{"SOURCE_URL", "server", "", func(s *copyScenario) string {
		service := map[string]string{"postgres": "postgres-timestamps", "mysql-nogtid": "mysql", "mariadb": "mysql"}[s.Service]
		other := e2e.NewFixture(s.T, e2e.On(service)).DB
		s.refusal = e2e.AnotherConnectors
		s.theirs = e2e.NewLogOnlyWriter(other, "outbox")
		return other.URL("cdc")
	}},
	{"SOURCE_USER", "user", "", func(s *copyScenario) string {
		s.standsBy = true
		if !s.IsPostgres() {
			return "cdc"
		}
		return "postgres"
	}},
	{"TABLES", "other table", "", func(s *copyScenario) string {
		s.expectForeign(s.anotherTable("billing"))
		return "billing"
	}},
	{"TABLES", "one of two tables", "", func(s *copyScenario) string {
		s.CreateLikeOutbox("audit")
		s.Env["OUTBOXD_TABLES"] = "outbox,audit"
		s.expectForeign(s.anotherTable("billing"))
		return "billing,audit"
	}},
	{"TABLES", "other pattern", "", func(s *copyScenario) string {
		s.Env["OUTBOXD_TABLES"] = "outbox*"
		s.expectForeign(s.anotherTable("billing"))
		return "billing*"
	}},
	{"POSTGRES_MESSAGE_PREFIX", "prefix", "postgres", func(s *copyScenario) string {
		s.Env["OUTBOXD_TABLES"] = "none"
		s.Env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
		s.ours.Prefix = "orders"
		s.theirs.Prefix = "invoices"
		s.expectForeign(s.theirs)
		return "invoices"
	}},
	{"NAME", "name", "", copyWithAnotherName},
	{"NAME", "name beside a server id", "mysql", func(s *copyScenario) string {
		s.Env["OUTBOXD_MYSQL_SERVER_ID"] = randomServerID()
		return copyWithAnotherName(s)
	}},
	{"NAME", "name beside a slot", "postgres", func(s *copyScenario) string {
		s.Env["OUTBOXD_POSTGRES_SLOT"] = harness.Unique("slot_")
		s.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "orders"
		s.refusal = &e2e.StartRefusal{Exit: 2, Code: "name_taken", Cause: "another OUTBOXD_POSTGRES_SLOT"}
		s.fix = []string{"OUTBOXD_POSTGRES_SLOT=" + harness.Unique("slot_"), "OUTBOXD_POSTGRES_PUBLICATION=second"}
		return harness.Unique("copy-")
	}},
	{"POSTGRES_SLOT", "slot", "postgres", func(s *copyScenario) string {
		s.standsBy = true
		s.refusal = &e2e.StartRefusal{Exit: 3, Code: "foreign", Cause: "OUTBOXD_POSTGRES_SLOT"}
		return harness.Unique("slot_")
	}},
	{"POSTGRES_PUBLICATION", "publication", "postgres", func(s *copyScenario) string {
		s.standsBy = true
		s.retries = true
		s.refusal = &e2e.StartRefusal{Exit: 2, Code: "config_invalid", Cause: "OUTBOXD_POSTGRES_PUBLICATION"}
		return "second"
	}},
	{"MYSQL_SERVER_ID", "server id", "mysql", func(s *copyScenario) string {
		s.standsBy = true
		return randomServerID()
	}},
	{"DEAD_LETTER_TOPIC", "topic", "", func(s *copyScenario) string {
		s.standsBy = true
		return s.topicName("dead-letter-")
	}},
	{"CHECKPOINT", "topic", "", func(s *copyScenario) string {
		s.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + s.topicName("checkpoints-")
		s.refusal = movedCheckpoint
		return "kafka:" + s.topicName("checkpoints-")
	}},
	{"CHECKPOINT", "file", "", func(s *copyScenario) string {
		s.Env["OUTBOXD_DELIVERY"] = "at-least-once"
		s.Env["OUTBOXD_CHECKPOINT"] = "file:" + e2e.CheckpointFile
		s.refusal = movedCheckpoint
		return "file:second.checkpoint"
	}},
	{"DELIVERY", "mode", "", func(s *copyScenario) string {
		withDefaultStore(s.Fixture)
		s.refusal = movedCheckpoint
		if s.Env["OUTBOXD_DELIVERY"] == "exactly-once" {
			return "at-least-once"
		}
		return "exactly-once"
	}},
	{"SINK", "stdout", "", func(s *copyScenario) string {
		s.Env["OUTBOXD_DELIVERY"] = "at-least-once"
		withDefaultStore(s.Fixture)
		s.refusal = movedCheckpoint
		s.fix = nil // the copy publishes nothing to Kafka
		return "stdout"
	}},
	{"KAFKA_BROKERS", "cluster", "", func(s *copyScenario) string {
		s.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "true"
		switch {
		case s.running:
			s.refusal = &e2e.StartRefusal{Exit: 3, Code: "foreign", Cause: "OUTBOXD_KAFKA_BROKERS"}
		case s.IsPostgres():
			s.refusal = &e2e.StartRefusal{Exit: 3, Code: "position_lost", Cause: "OUTBOXD_KAFKA_BROKERS"}
		}
		return harness.RequireEnv(s.T, "OUTBOXD_TEST_KAFKA_AUTOCREATE")
	}},
}

var movedCheckpoint = &e2e.StartRefusal{Exit: 2, Code: "start_choice_needed", Cause: "outboxd checkpoint copy"}

func copyWithAnotherName(s *copyScenario) string {
	if !s.running { // it looks like a rename; the advice is to start it beside the original
		s.refusal = &e2e.StartRefusal{Exit: 2, Code: "start_choice_needed", Cause: "OUTBOXD_NAME"}
	}
	return harness.Unique("copy-")
}

func randomServerID() string { return strconv.Itoa(1000 + rand.IntN(1<<30)) }

// These sections and variables say how a connector works, not which one it is. A copy that changes one of them is the
// same connector with a new setting.
var (
	behaviorSections  = []string{"Event mapping", "Schema Registry", "Purging and marking", "Kafka TLS and SASL", "HTTP and logging"}
	behaviorVariables = strings.Fields(`
		START SNAPSHOT_WHERE SNAPSHOT_ORDER_BY TRANSACTION_INTERVAL TRANSACTION_TIMEOUT ON_REJECT PARK_MAX REJECT_AFTER ON_STOP
		ON_LOST_POSITION STRICT_ENV SOURCE_PASSWORD SOURCE_AUTH ON_UPDATE ON_REUSED_IDS WAIT_FOR_VISIBILITY MYSQL_POSITION POSTGRES_FAILOVER_SLOT
		POSTGRES_WAIT_FOR_STANDBY AUTO_SETUP SETUP_URL KAFKA_CLIENT_ID KAFKA_COMPRESSION KAFKA_LINGER KAFKA_BATCH_BYTES KAFKA_MAX_MESSAGE_BYTES
		KAFKA_PARTITIONER KAFKA_CREATE_TOPICS KAFKA_TOPIC_PARTITIONS KAFKA_TOPIC_REPLICATION CHECKPOINT_INTERVAL
		CHECKPOINT_MAX_EVENTS BUFFER_EVENTS BUFFER_BYTES DRAIN_TIMEOUT START_TIMEOUT`)
)

func TestEveryIdentifyingVariableHasCopyCase(t *testing.T) {
	t.Parallel()
	for _, section := range config.Sections() {
		for _, v := range section.Variables {
			name := strings.TrimPrefix(v.Name, config.Prefix)
			identifies := slices.ContainsFunc(copyCases, func(c copyCase) bool { return c.variable == name })
			isBehavior := slices.Contains(behaviorSections, section.Title) || slices.Contains(behaviorVariables, name)
			if identifies == isBehavior {
				t.Errorf("%s must be in either copyCases or behaviorVariables", v.Name)
			}
		}
	}
}
