package config

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// Prefix starts the name of every variable.
const Prefix = "OUTBOXD_"

// Variable defines one environment variable.
type Variable struct {
	Name        string
	Default     string // parsed like a supplied value; if empty, see Unset
	Unset       string // describes the behavior when there is no Default
	Description string // a single line of Markdown, which names every keyword that the variable accepts
	Secret      bool   // masked, and may be supplied as NAME_FILE
	Alias       string // an alternative name
	kind               // parses the value and stores it in the Config
}

// names returns every name that v can be set under.
func (v *Variable) names() []string {
	names := []string{v.Name}
	if v.Alias != "" {
		names = append(names, v.Alias)
	}
	if v.Secret {
		names = append(names, v.Name+fileSuffix)
	}
	return names
}

// definition returns the variable called name, which must be in vars.
func definition(vars []Variable, name string) *Variable {
	return &vars[slices.IndexFunc(vars, func(v Variable) bool { return v.Name == name })]
}

func knownNames(vars []Variable) []string {
	var names []string
	for i := range vars {
		names = append(names, vars[i].names()...)
	}
	slices.Sort(names)
	return names
}

// Section is a titled group of variables in the documentation.
type Section struct {
	Title     string
	Variables []Variable
}

// Sections returns the definitions of all variables, in the order in which they are loaded and documented. The order
// matters: OUTBOXD_TABLES, for example, is parsed by the rules of the database that OUTBOXD_SOURCE_URL names.
func Sections() []Section {
	return []Section{
		{"Connector", connectorVariables()},
		{"Source database", sourceVariables()},
		{"Event mapping", eventVariables()},
		{"Schema Registry", registryVariables()},
		{"Purging and marking", maintenanceVariables()},
		{"Sink", sinkVariables()},
		{"Kafka TLS and SASL", securityVariables()},
		{"Checkpoint, buffers and timeouts", runtimeVariables()},
		{"HTTP and logging", httpAndLogVariables()},
	}
}

// Variables returns the variables of all sections.
func Variables() []Variable {
	var vars []Variable
	for _, s := range Sections() {
		vars = append(vars, s.Variables...)
	}
	return vars
}

func connectorVariables() []Variable {
	return []Variable{
		{
			Name:        "OUTBOXD_NAME",
			Unset:       "derived from database and first table",
			Description: "Connector name, of up to 40 lower-case letters, digits and hyphens. It identifies the lease and the checkpoint, labels the metrics, and names the slot and publication (with `_` for `-`).",
			kind:        checked("1 to 40 of a-z, 0-9 and -", func(c *Config) *string { return &c.Name }, validName),
		},
		{
			Name:        "OUTBOXD_START",
			Default:     "auto",
			Description: "What a [first start](../operate/deployment.md#first-start), or an [added table](../operate/changing.md#adding-a-table), does with existing rows. `auto` starts only if there are none, `now` leaves them out, and `snapshot` publishes them first. `resume` requires a checkpoint or a slot. `now:YYYY-MM-DD` and `snapshot:YYYY-MM-DD` hold through that day in UTC, and then mean `resume`.",
			kind:        startSetting(),
		},
		{
			Name:        "OUTBOXD_SNAPSHOT_WHERE",
			Unset:       "all rows",
			Description: "SQL condition that selects the rows of each table's snapshot, including a table that is added later.",
			kind:        text(func(c *Config) *string { return &c.Snapshot.Where }),
		},
		{
			Name:        "OUTBOXD_SNAPSHOT_ORDER_BY",
			Unset:       "an integer key that is not pooled, or else a time column and the key",
			Description: "SQL expressions that sort the rows of a snapshot, `recover` and `replay` in ascending order. Required if the table does not show their [order](snapshots.md#order).",
			kind:        text(func(c *Config) *string { return &c.Snapshot.OrderBy }),
		},
		{
			Name:        "OUTBOXD_DELIVERY",
			Default:     "at-least-once",
			Description: "With [`exactly-once`](../guarantees.md#exactly-once), consumers that read only committed records see no duplicates. It requires the Kafka sink and a Kafka checkpoint.",
			kind:        choice(func(c *Config) *string { return &c.Delivery }, []string{"at-least-once", ExactlyOnce}),
		},
		{
			Name:        "OUTBOXD_TRANSACTION_INTERVAL",
			Default:     "100ms",
			Description: "With exactly-once, the longest that an event waits for its commit. A longer interval lowers overhead. It can be at most a third of the timeout.",
			kind:        duration(func(c *Config) *time.Duration { return &c.Transaction.Interval }, time.Millisecond),
		},
		{
			Name:    "OUTBOXD_TRANSACTION_TIMEOUT",
			Default: "15s",
			Description: "With exactly-once, how long a transaction may stay open before the brokers abort it. " +
				"After a crash, consumers wait this long unless another instance takes over.",
			kind: duration(func(c *Config) *time.Duration { return &c.Transaction.Timeout }, time.Second),
		},
		{
			Name:        "OUTBOXD_ON_REJECT",
			Default:     "stop",
			Description: "What to do with a [rejected event](../operate/rejected-events.md): `stop` before it, park it and its aggregate's later events (`dead-letter`), or `skip` it, so that it is never published.",
			kind:        choice(func(c *Config) *string { return &c.OnReject }, []string{"stop", "dead-letter", "skip"}),
		},
		{
			Name:        "OUTBOXD_DEAD_LETTER_TOPIC",
			Default:     defaultDeadLetterTopic,
			Description: "Topic for parked events. Connectors can share it, but old letters are easier to [delete](../operate/rejected-events.md#deleting-dead-letters) if they do not.",
			kind:        checked("a topic name", func(c *Config) *string { return &c.DeadLetterTopic }, validTopic),
		},
		{
			Name:        "OUTBOXD_PARK_MAX",
			Default:     "10000",
			Description: "Maximum number of parked aggregates, topics and keyless events, up to a million. Exceeding it stops publishing. Each takes [memory](../operate/performance.md#memory).",
			kind:        integer(func(c *Config) *int { return &c.ParkMax }, 1e6, noSpecialValue),
		},
		{
			Name:        "OUTBOXD_REJECT_AFTER",
			Default:     "1m",
			Description: "How long to retry a Kafka error that someone may fix, such as a missing topic or ACL, before the event is rejected. Further events with that topic and error [do not wait again](../operate/rejected-events.md#many-rejections). With exactly-once it is capped at half of `OUTBOXD_TRANSACTION_TIMEOUT`, except for a [missing topic](../operate/rejected-events.md#missing-topics). It is also the longest wait for a [delayed message](../events/frameworks.md#delayed-messages).",
			kind:        duration(func(c *Config) *time.Duration { return &c.Kafka.RejectAfter }, time.Millisecond),
		},
		{
			Name:        "OUTBOXD_ON_STOP",
			Default:     "exit",
			Description: "What to do after an error with exit code 3 or 4: `exit`, or [`hold`](../operate/deployment.md#held-instances) without publishing until the cause is gone. The container image sets `hold`.",
			kind:        choice(func(c *Config) *string { return &c.OnStop }, []string{"exit", "hold"}),
		},
		{
			Name:        "OUTBOXD_ON_LOST_POSITION",
			Default:     "stop",
			Description: "What to do when the slot or unread binlogs are gone: `stop`, or [`recover`](../operate/automatic-recovery.md) the missed events from the table. Choose `recover` only if the application does not delete undelivered rows.",
			kind:        choice(func(c *Config) *string { return &c.OnLostPosition }, []string{"stop", "recover"}),
		},
		{
			Name:        "OUTBOXD_STRICT_ENV",
			Default:     "true",
			Description: "Treat an unknown `OUTBOXD_` variable as an error, and not as a warning.",
			// Not stored: checkUnknown reads the setting.
			kind: boolean(func(*Config) *bool { return new(bool) }),
		},
	}
}

func sourceVariables() []Variable {
	return []Variable{
		{
			Name:        "OUTBOXD_SOURCE_URL",
			Unset:       "required",
			Secret:      true,
			Description: "Database URL, such as `postgres://user@host:5432/shop`, or another [connection string](connection-strings.md). It can list several hosts, separated by commas. `postgres://` accepts libpq's parameters. `mysql://` accepts `socket`, the files `ssl-ca`, `ssl-cert` and `ssl-key`, and `ssl-mode`: `DISABLED`, `PREFERRED` (the default), `REQUIRED`, `VERIFY_CA` (the default with `ssl-ca`) or `VERIFY_IDENTITY`.",
			kind: kind{urlSyntax, func(c *Config, v string) error {
				a, err := parseURL(v)
				// The scheme may be known even after an error, and later variables are parsed by its rules.
				c.Source.Scheme = a.scheme
				c.Source.Database = a.database
				c.Source.URL = a.String()
				c.Source.MaskedURL = a.masked()
				c.Source.Schema = a.schema
				return err
			}},
		},
		{
			Name:        "OUTBOXD_SOURCE_USER",
			Unset:       "from the URL",
			Description: "Overrides the user in the URL. Do not percent-encode it.",
			kind:        text(func(c *Config) *string { return &c.Source.User }),
		},
		{
			Name:        "OUTBOXD_SOURCE_PASSWORD",
			Unset:       "from the URL",
			Secret:      true,
			Description: "Overrides the password in the URL. Do not percent-encode it.",
			kind:        secretText(),
		},
		{
			Name:        sourceAuth,
			Default:     "password",
			Description: "`aws-iam` logs in to Amazon RDS and Aurora with [IAM tokens](../connect/aws-iam.md). It also applies to `OUTBOXD_SETUP_URL` and `OUTBOXD_MAINTENANCE_URL`, unless they contain a password.",
			kind:        choice(func(c *Config) *string { return &c.Source.Auth }, []string{"password", awsIAM}),
		},
		{
			Name:        "OUTBOXD_TABLES",
			Default:     "outbox",
			Description: "List of outbox tables, each as `[alias=][schema.]table`. The schema defaults to the URL's, which on MySQL is its database. Put a name in double quotes or backquotes if it has dots or, on Postgres, capitals, and the whole value in single quotes: `'\"Outbox\"'`. In an unquoted name, `*` [matches any characters](../connect/tenants.md). An alias labels the table's metrics, and lets it have [its own mapping](../events/records.md#columns), as with `OUTBOXD_TABLE_ALIAS_COLUMN_ID`.",
			kind: kind{tablesSyntax, func(c *Config, v string) (err error) {
				c.Tables, err = parseTables(v, identifierRulesFor(c.Source))
				return err
			}},
		},
		{
			Name:        "OUTBOXD_ON_UPDATE",
			Unset:       "`ignore` with `OUTBOXD_MARK_DELIVERED`, or if the table has a column that a worker updates, such as `status`; otherwise `warn`",
			Description: "What to do when a row is [updated](../events/records.md#updated-rows) after its commit: `ignore` it, `warn`, or `stop`. On Postgres, that needs a [publication with updates](../connect/postgres.md#updates). If you set `ignore` yourself, outboxd also publishes each row as it was inserted, creates a publication without updates, and purges rows whose published columns have changed.",
			kind:        choice(func(c *Config) *string { return &c.OnUpdate }, []string{"ignore", "warn", "stop"}),
		},
		{
			Name:        "OUTBOXD_ON_REUSED_IDS",
			Default:     "stop",
			Description: "What to do when new events get the [ids of published ones](errors.md#reused-ids), as after a restore or `TRUNCATE`. It applies to `recover` too. Consumers that deduplicate discard such events, so choose `publish` only in a test system.",
			kind:        choice(func(c *Config) *string { return &c.OnReusedIDs }, []string{"stop", "publish"}),
		},
		{
			Name:        "OUTBOXD_WAIT_FOR_VISIBILITY",
			Default:     "false",
			Description: "Publish an event only when other sessions [can see its transaction](consumers.md#visibility).",
			kind:        boolean(func(c *Config) *bool { return &c.WaitForVisibility }),
		},
		{
			Name:        "OUTBOXD_MYSQL_SERVER_ID",
			Unset:       "derived from name and source",
			Description: "Server id for the replication connection. It must be unique among the server's replicas.",
			kind:        positiveUint32(func(c *Config) *uint32 { return &c.MySQL.ServerID }, 1<<32-1),
		},
		{
			Name:        "OUTBOXD_MYSQL_POSITION",
			Default:     "auto",
			Description: "Position format for the first checkpoint: `gtid`, or `file` for binlog file and offset. `auto` uses GTIDs if they are enabled. With `file`, `check` does not warn that they are off.",
			kind:        choice(func(c *Config) *string { return &c.MySQL.Position }, []string{"auto", "gtid", "file"}),
		},
		{
			Name:        "OUTBOXD_POSTGRES_SLOT",
			Unset:       "derived from the connector name",
			Description: "Name of the logical replication slot.",
			kind:        checked("1 to 63 of a-z, 0-9 and _", func(c *Config) *string { return &c.Postgres.Slot }, validSlot),
		},
		{
			Name:        "OUTBOXD_POSTGRES_PUBLICATION",
			Unset:       "derived from the connector name",
			Description: "Name of the publication. It is case-sensitive, and takes no quotes.",
			kind: checked("1 to 63 bytes", func(c *Config) *string { return &c.Postgres.Publication },
				func(s string) bool { return len(s) <= maxPostgresIdentifierBytes && !strings.ContainsRune(s, 0) }),
		},
		{
			Name:        "OUTBOXD_POSTGRES_MESSAGE_PREFIX",
			Unset:       "none",
			Description: "Also publish the [logical messages](../events/logical-messages.md) with this prefix. With `OUTBOXD_TABLES=none`, publish only those.",
			kind:        checked(shortTextSyntax, func(c *Config) *string { return &c.Postgres.MessagePrefix }, validShortText),
		},
		{
			Name:        "OUTBOXD_POSTGRES_FAILOVER_SLOT",
			Default:     "false",
			Description: "Use a [failover slot](../connect/failover.md#postgres), so that outboxd can continue on a promoted standby. Requires PostgreSQL 17 or later.",
			kind:        boolean(func(c *Config) *bool { return &c.Postgres.Failover }),
		},
		{
			Name:        "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY",
			Default:     "false",
			Description: "Publish an event only when the synchronous standbys have its commit, so that a failover cannot undo it. The role needs `pg_read_all_stats`.",
			kind:        boolean(func(c *Config) *bool { return &c.Postgres.WaitForStandby }),
		},
		{
			Name:    "OUTBOXD_AUTO_SETUP",
			Default: "true",
			Description: "Let `run` create the publication, slot and checkpoint topic. " +
				"If `false`, it prints the SQL or command that creates them.",
			kind: boolean(func(c *Config) *bool { return &c.AutoSetup }),
		},
		{
			Name:        "OUTBOXD_SETUP_URL",
			Unset:       "the source URL",
			Secret:      true,
			Description: "Postgres URL of a user with more privileges, which only `setup` uses.",
			kind: kind{postgresURLSyntax, func(c *Config, v string) error {
				a, err := parseLoginURL(v)
				c.SetupURL.URL = a.String()
				return err
			}},
		},
	}
}

const shortTextSyntax = "1 to 200 bytes, without control characters"

func validShortText(s string) bool {
	return len(s) <= 200 && !strings.ContainsFunc(s, isControlOrInvalid)
}

func sinkVariables() []Variable {
	const limit = 90 << 20 // leaves headroom under the brokers' default request limit of 100 MiB
	return []Variable{
		{
			Name:        "OUTBOXD_SINK",
			Default:     "kafka",
			Description: "Where to publish. `stdout` [writes JSON lines](../connect/kafka.md#running-without-kafka).",
			kind:        choice(func(c *Config) *string { return &c.Sink }, []string{"kafka", "stdout"}),
		},
		{
			Name:        kafkaBrokers,
			Unset:       "required with the Kafka sink",
			Alias:       "OUTBOXD_KAFKA_BOOTSTRAP_SERVERS",
			Description: "List of bootstrap brokers, each as `host[:port]`. The port defaults to 9092. A listener prefix such as `PLAINTEXT://` is accepted, and one with `SSL` or `TLS` in its name, such as `SASL_SSL://`, turns TLS on.",
			kind:        parsed("host[:port][,…]", func(c *Config) *[]string { return &c.Kafka.Brokers }, parseBrokers),
		},
		{
			Name:        "OUTBOXD_KAFKA_CLIENT_ID",
			Default:     "outboxd",
			Description: "Client id, by which the brokers' logs and [quotas](../connect/kafka.md#quotas) tell connectors apart.",
			kind:        checked(shortTextSyntax, func(c *Config) *string { return &c.Kafka.ClientID }, validShortText),
		},
		{
			Name:        "OUTBOXD_KAFKA_COMPRESSION",
			Default:     "lz4",
			Description: "`none`, `gzip`, `snappy`, `lz4` or `zstd`. Some consumers need [an extra package](../events/consuming.md#compression) for the last three.",
			kind:        choice(func(c *Config) *string { return &c.Kafka.Compression }, []string{"none", "gzip", "snappy", "lz4", "zstd"}),
		},
		{
			Name:        "OUTBOXD_KAFKA_LINGER",
			Default:     "5ms",
			Description: "How long to wait for more events after a produce request. A longer time spares the brokers, and `0s` gives the lowest latency. Sparse events never wait, and a backlog may wait longer.",
			kind:        duration(func(c *Config) *time.Duration { return &c.Kafka.Linger }, 0),
		},
		{
			Name:        "OUTBOXD_KAFKA_BATCH_BYTES",
			Default:     "1MiB",
			Description: "Size of the waiting events at which a request is sent without further delay. A larger value, up to 8MiB, also enlarges the producer's buffer, which helps with distant brokers or thousands of partitions.",
			kind:        size(func(c *Config) *int { return &c.Kafka.BatchBytes }, 1<<10, limit),
		},
		{
			Name:        "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES",
			Default:     "1MiB",
			Description: "Maximum uncompressed size of a record's key, value and headers, up to 90MiB. Larger events are [rejected](../operate/rejected-events.md#size-limit).",
			kind:        size(func(c *Config) *int { return &c.Kafka.MaxMessageBytes }, 1<<10, limit),
		},
		{
			Name:        "OUTBOXD_KAFKA_PARTITIONER",
			Default:     "murmur2",
			Description: "[Assigns keys to partitions](../connect/kafka.md#partitioners) as another client does by default: `murmur2` for Java and Debezium, `crc32` for librdkafka, `fnv1a` for sarama. Changing it moves keys.",
			kind:        choice(func(c *Config) *string { return &c.Kafka.Partitioner }, partitioner.Names()),
		},
		{
			Name:    "OUTBOXD_KAFKA_CREATE_TOPICS",
			Default: "false",
			Description: "Create a missing topic before publishing to it. " +
				"outboxd never relies on the brokers' `auto.create.topics.enable`.",
			kind: boolean(func(c *Config) *bool { return &c.Kafka.CreateTopics }),
		},
		{
			Name:        "OUTBOXD_KAFKA_TOPIC_PARTITIONS",
			Default:     "-1",
			Description: "Partition count of the event topics that outboxd creates. `-1` uses the broker default.",
			kind:        integer(func(c *Config) *int { return &c.Kafka.TopicPartitions }, 100000, brokerDefault),
		},
		{
			Name:        "OUTBOXD_KAFKA_TOPIC_REPLICATION",
			Default:     "-1",
			Description: "Replication factor of every topic that outboxd creates, including the checkpoint and dead-letter topics. `-1` uses the broker default, or up to three replicas if that is one.",
			kind:        integer(func(c *Config) *int { return &c.Kafka.TopicReplication }, 32767, brokerDefault),
		},
	}
}

func runtimeVariables() []Variable {
	return []Variable{
		{
			Name: "OUTBOXD_CHECKPOINT",
			Unset: "`" + kafkaCheckpoint + "` with the Kafka sink (exactly-once: `" + kafkaCheckpoint +
				".NAME`), `" + fileCheckpoint + "` with stdout",
			Description: "Where to store the checkpoint: `file:PATH`, or `kafka:TOPIC` for a compacted topic with one partition, which connectors can share.",
			kind:        kind{checkpointSyntax, func(c *Config, v string) error { return c.Checkpoint.set(v) }},
		},
		{
			Name:        "OUTBOXD_CHECKPOINT_INTERVAL",
			Default:     "1s",
			Description: "Maximum time between delivering an event and saving a checkpoint that covers it.",
			kind:        duration(func(c *Config) *time.Duration { return &c.Checkpoint.Interval }, 10*time.Millisecond),
		},
		{
			Name:    "OUTBOXD_CHECKPOINT_MAX_EVENTS",
			Default: "10000",
			Description: "Maximum number of events delivered since the last checkpoint. " +
				"If the checkpoint cannot be saved, reading pauses at this limit.",
			kind: integer(func(c *Config) *int { return &c.Checkpoint.MaxEvents }, 1e9, noSpecialValue),
		},
		{
			Name:        "OUTBOXD_BUFFER_EVENTS",
			Default:     "50000",
			Description: "Maximum number of events read but not yet acknowledged.",
			kind:        integer(func(c *Config) *int { return &c.BufferEvents }, 1e9, noSpecialValue),
		},
		{
			Name:    "OUTBOXD_BUFFER_BYTES",
			Default: "32MiB",
			Description: "Maximum total size of events read but not yet acknowledged. " +
				"A single larger event is published alone. " +
				"It also limits the rows of one transaction to which [updates are applied](../events/records.md#updated-rows).",
			kind: size(func(c *Config) *int64 { return &c.BufferBytes }, 1<<10, 1<<40),
		},
		{
			Name:        "OUTBOXD_DRAIN_TIMEOUT",
			Default:     "20s",
			Description: "How long shutdown waits for outstanding acknowledgements.",
			kind:        duration(func(c *Config) *time.Duration { return &c.DrainTimeout }, time.Millisecond),
		},
		{
			Name:        "OUTBOXD_START_TIMEOUT",
			Unset:       "no limit",
			Description: "How long startup waits for an unreachable database or broker, or for an open transaction that blocks slot creation, before exiting with code 1.",
			kind:        duration(func(c *Config) *time.Duration { return &c.StartTimeout }, time.Millisecond),
		},
	}
}

func httpAndLogVariables() []Variable {
	return []Variable{
		{
			Name:        "OUTBOXD_HTTP_ADDR",
			Default:     "127.0.0.1:8080",
			Description: "Listen address for `/livez`, `/readyz`, `/metrics`, `/status` and the status page at `/`, or `off`.",
			kind:        kind{"[host]:port, or off", setHTTPAddr},
		},
		{
			Name:  "OUTBOXD_HTTP_HOSTS",
			Unset: "none",
			Description: "Host names to accept in the `Host` header, in addition to IP addresses and `localhost`. " +
				"To prevent DNS rebinding, others get only `/metrics` and the probes, without details.",
			kind: parsed("a list of host names without port", func(c *Config) *[]string { return &c.HTTPHosts }, parseHosts),
		},
		{
			Name:   "OUTBOXD_HTTP_VIEW_TOKEN",
			Unset:  "none: no authentication",
			Secret: true,
			Description: "Token required for the status page and `/status`. " +
				"Send it as a bearer token, or as the Basic authentication password with any user name. Probes and `/metrics` stay public.",
			kind: secretText(),
		},
		{
			Name:        "OUTBOXD_HTTP_TOKEN",
			Unset:       "none: HTTP is read-only",
			Secret:      true,
			Description: "Bearer token that enables `/actions/`, through which commands control a running instance. Set it for both. It needs at least 16 characters, and must differ from the view token.",
			kind: kind{"at least 16 characters", func(_ *Config, v string) error {
				if len(v) < 16 {
					return errors.New("is too short")
				}
				return nil
			}},
		},
		{
			Name:        "OUTBOXD_HTTP_SHOW_PAYLOADS",
			Default:     "false",
			Description: "Show the first 1 KiB of recent payloads on the status page, and allow `outboxd parked show --show-payload`.",
			kind:        boolean(func(c *Config) *bool { return &c.ShowPayloads }),
		},
		{
			Name:        "OUTBOXD_HIDE_KEYS",
			Unset:       "`true`, unless `OUTBOXD_HTTP_ADDR` is on loopback or a view token is set",
			Description: "Hide the keys of recent and parked events on the status page and in `/status`.",
			kind:        boolean(func(c *Config) *bool { return &c.HideKeys }),
		},
		{
			Name:        "OUTBOXD_LOG_LEVEL",
			Default:     "info",
			Description: "`debug`, `info`, `warn` or `error`.",
			kind: choice(func(c *Config) *string { return &c.LogLevel }, []string{"debug", "info", "warn", "error"}).
				withSynonyms(logLevelSynonyms),
		},
		{
			Name:        "OUTBOXD_LOG_FORMAT",
			Unset:       "`console` on a terminal, otherwise `json`",
			Description: "Log format. Logs go to stderr.",
			kind: choice(func(c *Config) *string { return &c.LogFormat }, []string{"json", "console"}).
				withSynonyms(map[string]string{"text": "console", "plain": "console", "pretty": "console"}),
		},
	}
}

var logLevelSynonyms = map[string]string{
	"trace": "debug", "verbose": "debug",
	"information": "info", "notice": "info",
	"warning": "warn",
	"err":     "error", "severe": "error", "critical": "error", "fatal": "error",
}

// setHTTPAddr accepts a listen address, or a word such as off or none, which leaves c.HTTPAddr empty.
func setHTTPAddr(c *Config, v string) error {
	v = strings.TrimSpace(v)
	if _, err := strconv.ParseUint(v, 10, 16); err == nil { // includes 0, which is a port and does not mean off
		return fmt.Errorf("is ambiguous: write :%[1]s to listen on every interface, or 127.0.0.1:%[1]s for this machine only", v)
	}
	on, isBool := parseBool(v)
	if (isBool && !on) || foldName(v) == None {
		return nil
	}

	_, port, err := net.SplitHostPort(v)
	if err != nil {
		return errors.New("is not [host]:port")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return errors.New("has a port that is not a number from 0 to 65535")
	}
	c.HTTPAddr = v
	return nil
}
