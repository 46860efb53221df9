package e2e

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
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
		other := s.shareUserWith(s.neighbor())
		s.expectForeign(newLogOnlyWriter(other, "outbox"))
		return s.urlOf(other)
	}},
	{"SOURCE_URL", "database and user", "mysql", func(s *copyScenario) string {
		other := s.neighbor()
		s.expectForeign(newLogOnlyWriter(other, "outbox"))
		return other.URL("cdc")
	}},
	{"SOURCE_URL", "database of a pattern", "mysql", func(s *copyScenario) string {
		s.env["OUTBOXD_TABLES"] = "outbox*"
		other := s.neighbor()
		s.expectForeign(newLogOnlyWriter(other, "outbox"))
		return other.URL("cdc")
	}},
	{"SOURCE_URL", "database beside a qualified table", "mysql", func(s *copyScenario) string {
		s.env["OUTBOXD_TABLES"] = databaseName(s.db) + ".outbox"
		s.standsBy = true
		return s.urlOf(s.shareUserWith(s.neighbor()))
	}},
	{"SOURCE_URL", "schema", "postgres", func(s *copyScenario) string {
		s.exec("CREATE SCHEMA billing AUTHORIZATION cdc")
		s.expectForeign(s.anotherTable("billing.outbox"))
		separator := "?"
		if strings.Contains(s.db.URL("cdc"), "?") {
			separator = "&"
		}
		s.env["OUTBOXD_SOURCE_URL"] += separator + "currentSchema=public"
		return s.db.URL("cdc") + separator + "currentSchema=billing"
	}},
	{"SOURCE_URL", "server", "", func(s *copyScenario) string {
		service := map[string]string{"postgres": "postgres-timestamps", "mysql-nogtid": "mysql", "mariadb": "mysql"}[s.service]
		other := newFixture(s.t, on(service)).db
		s.refusal = anotherConnectors
		s.theirs = newLogOnlyWriter(other, "outbox")
		return other.URL("cdc")
	}},
	{"SOURCE_USER", "user", "", func(s *copyScenario) string {
		s.standsBy = true
		if !s.isPostgres() {
			return "cdc"
		}
		return "postgres"
	}},
	{"TABLES", "other table", "", func(s *copyScenario) string {
		s.expectForeign(s.anotherTable("billing"))
		return "billing"
	}},
	{"TABLES", "one of two tables", "", func(s *copyScenario) string {
		s.createLikeOutbox("audit")
		s.env["OUTBOXD_TABLES"] = "outbox,audit"
		s.expectForeign(s.anotherTable("billing"))
		return "billing,audit"
	}},
	{"TABLES", "other pattern", "", func(s *copyScenario) string {
		s.env["OUTBOXD_TABLES"] = "outbox*"
		s.expectForeign(s.anotherTable("billing"))
		return "billing*"
	}},
	{"POSTGRES_MESSAGE_PREFIX", "prefix", "postgres", func(s *copyScenario) string {
		s.env["OUTBOXD_TABLES"] = "none"
		s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
		s.ours.prefix = "orders"
		s.theirs.prefix = "invoices"
		s.expectForeign(s.theirs)
		return "invoices"
	}},
	{"NAME", "name", "", copyWithAnotherName},
	{"NAME", "name beside a server id", "mysql", func(s *copyScenario) string {
		s.env["OUTBOXD_MYSQL_SERVER_ID"] = randomServerID()
		return copyWithAnotherName(s)
	}},
	{"NAME", "name beside a slot", "postgres", func(s *copyScenario) string {
		s.env["OUTBOXD_POSTGRES_SLOT"] = harness.Unique("slot_")
		s.env["OUTBOXD_POSTGRES_PUBLICATION"] = "orders"
		s.refusal = &startRefusal{2, "name_taken", "another OUTBOXD_POSTGRES_SLOT"}
		s.fix = []string{"OUTBOXD_POSTGRES_SLOT=" + harness.Unique("slot_"), "OUTBOXD_POSTGRES_PUBLICATION=second"}
		return harness.Unique("copy-")
	}},
	{"POSTGRES_SLOT", "slot", "postgres", func(s *copyScenario) string {
		s.standsBy = true
		s.refusal = &startRefusal{3, "foreign", "OUTBOXD_POSTGRES_SLOT"}
		return harness.Unique("slot_")
	}},
	{"POSTGRES_PUBLICATION", "publication", "postgres", func(s *copyScenario) string {
		s.standsBy = true
		s.retries = true
		s.refusal = &startRefusal{2, "config_invalid", "OUTBOXD_POSTGRES_PUBLICATION"}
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
		s.env["OUTBOXD_CHECKPOINT"] = "kafka:" + s.topicName("checkpoints-")
		s.refusal = movedCheckpoint
		return "kafka:" + s.topicName("checkpoints-")
	}},
	{"CHECKPOINT", "file", "", func(s *copyScenario) string {
		s.env["OUTBOXD_DELIVERY"] = "at-least-once"
		s.env["OUTBOXD_CHECKPOINT"] = "file:" + checkpointFile
		s.refusal = movedCheckpoint
		return "file:second.checkpoint"
	}},
	{"DELIVERY", "mode", "", func(s *copyScenario) string {
		s.withDefaultStore()
		s.refusal = movedCheckpoint
		if s.env["OUTBOXD_DELIVERY"] == "exactly-once" {
			return "at-least-once"
		}
		return "exactly-once"
	}},
	{"SINK", "stdout", "", func(s *copyScenario) string {
		s.env["OUTBOXD_DELIVERY"] = "at-least-once"
		s.withDefaultStore()
		s.refusal = movedCheckpoint
		s.fix = nil // the copy publishes nothing to Kafka
		return "stdout"
	}},
	{"KAFKA_BROKERS", "cluster", "", func(s *copyScenario) string {
		s.env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "true"
		switch {
		case s.running:
			s.refusal = &startRefusal{3, "foreign", "OUTBOXD_KAFKA_BROKERS"}
		case s.isPostgres():
			s.refusal = &startRefusal{3, "position_lost", "OUTBOXD_KAFKA_BROKERS"}
		}
		return harness.RequireEnv(s.t, "OUTBOXD_TEST_KAFKA_AUTOCREATE")
	}},
}

var movedCheckpoint = &startRefusal{2, "start_choice_needed", "outboxd checkpoint copy"}

func copyWithAnotherName(s *copyScenario) string {
	if !s.running { // it looks like a rename; the advice is to start it beside the original
		s.refusal = &startRefusal{2, "start_choice_needed", "OUTBOXD_NAME"}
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
		ON_LOST_POSITION STRICT_ENV SOURCE_PASSWORD SOURCE_AUTH ON_UPDATE WAIT_FOR_VISIBILITY MYSQL_POSITION POSTGRES_FAILOVER_SLOT
		POSTGRES_WAIT_FOR_STANDBY AUTO_SETUP SETUP_URL KAFKA_COMPRESSION KAFKA_LINGER KAFKA_BATCH_BYTES KAFKA_MAX_MESSAGE_BYTES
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
