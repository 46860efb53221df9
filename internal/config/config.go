// Package config loads outboxd's configuration from environment variables.
//
// One table, [Sections], defines every variable: its name, default and description, and a kind, which parses the value
// into a field of [Config]. Loading, the masking of secrets, `outboxd config` and docs/reference/configuration.md are
// all driven by that table. To add an option, add a field to Config and an entry to the table, then run `make docs`.
//
// [Load] parses each variable, then derives the defaults that depend on others, and checks the rules that involve
// several. Unknown and inapplicable variables are errors, so no setting is silently ignored. All problems are reported
// together in one *fault.Error with exit code 2. A parser's error completes a sentence that starts with the variable's
// name, such as "is too short", and never includes a secret.
//
// The event variables say how a row becomes a record. A preset supplies their defaults for one framework's outbox
// table, and a table that has an alias can override them: with OUTBOXD_TABLES=orders=public.outbox,
// OUTBOXD_TABLE_ORDERS_TOPIC replaces OUTBOXD_TOPIC for that table. The topic comes either from a template
// (OUTBOXD_TOPIC) or from a route (the OUTBOXD_TOPIC_ROUTE_… variables).
package config

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

// Config is the validated configuration, with defaults applied. It holds only values: package wiring makes the objects
// that connect or keep state.
type Config struct {
	Name   string // identifies the slot, publication, lease, checkpoint and metrics
	Source Source
	Tables []Table // may be empty only if Postgres.MessagePrefix is set

	Delivery        string      // at-least-once, exactly-once
	Transaction     Transaction // exactly-once only
	Start           string      // as it was set, with any last day; StartMode says what it means
	Snapshot        Snapshot
	StartTimeout    time.Duration // how long to wait for an unreachable server at startup; 0: no limit
	DrainTimeout    time.Duration
	BufferEvents    int   // limit on events read but not yet acknowledged
	BufferBytes     int64 // limit on the size of those events
	AutoSetup       bool  // whether run may create the publication, slot and checkpoint topic
	SetupURL        Login // separate credentials for setup; zero: use Source
	Maintenance     Maintenance
	Postgres        Postgres
	MySQL           MySQL
	OnReusedIDs     string // stop, publish
	OnUpdate        string // ignore, warn, stop; empty: chosen from the table's columns
	OnReject        string // stop, dead-letter, skip
	OnStop          string // exit, hold
	OnLostPosition  string // stop, recover
	DeadLetterTopic string
	ParkMax         int // limit on the aggregates, topics and keyless events that are parked
	Checkpoint      Checkpoint
	Event           // for tables without an alias
	TableOverrides  []TableOverride
	TopicPrefix     string // Debezium's topic.prefix; empty: Name

	// Remembered has the columns that the connector uses where no setting names one. It is empty until a checkpoint is
	// loaded, and the copies of a Config share it.
	Remembered *transform.Memory

	// WaitForVisibility delays each event until other sessions can see its transaction.
	WaitForVisibility bool

	Sink     string // kafka, stdout
	Kafka    Kafka
	Registry Registry

	HTTPAddr  string   // empty: HTTP is disabled
	HTTPHosts []string // accepted Host headers, in addition to IP addresses and localhost
	// HTTPViewToken protects the status page and /status. If nil, they are public.
	HTTPViewToken Secret
	HTTPToken     Secret // enables operator commands; nil: HTTP is read-only
	ShowPayloads  bool   // show the payloads of recent and parked events
	HideKeys      bool   // hide the keys of recent and parked events
	LogLevel      string // debug, info, warn, error
	LogFormat     string // json, console; empty: console on a terminal, else json

	values []Value
}

// StartMode returns what OUTBOXD_START means at this moment.
func (c *Config) StartMode() source.Start { return source.Start(c.Start).Mode() }

// Source identifies the database to read and the credentials to use.
type Source struct {
	Scheme string // postgres, mysql, mariadb
	Auth   string // password, aws-iam
	Login
	User      string // if not empty, overrides the user in the URL
	MaskedURL string // the URL with each secret replaced by ***
	Database  string // from the URL
	Schema    string // from the URL; that of the tables listed without one
}

// MySQL reports whether the source is MySQL or MariaDB.
func (s Source) MySQL() bool { return s.Scheme == "mysql" || s.Scheme == "mariadb" }

// Login is a database URL and its credentials.
type Login struct {
	// URL excludes the password but may contain a client key's passphrase (sslpassword), so it must not be logged.
	URL string
	// ReadCredentials rereads the user and password, as a Secret does, so that both can be rotated.
	ReadCredentials login.Reader
	PasswordFix     fault.Advice // where to correct the password; may be empty
	IAM             bool         // a token from AWS replaces the password
}

// Maintenance configures the features that write to the outbox tables.
type Maintenance struct {
	Login         Login          // zero: use Source
	PurgeAfter    *time.Duration // nil: no continuous purging
	MarkDelivered string         // an SQL assignment; empty: rows are not marked

	derivedOnUpdate bool // Config.OnUpdate was set because of MarkDelivered, or for `outboxd dev`
}

// Postgres holds the Postgres-specific settings.
type Postgres struct {
	Slot        string
	Publication string
	Failover    bool // use a failover slot, which is synchronized to standbys
	// WaitForStandby delays each event until the synchronous standbys have its commit.
	WaitForStandby bool
	// MessagePrefix selects the logical decoding messages to publish. If empty, none are.
	MessagePrefix string
}

// Snapshot selects and orders the rows of the initial snapshot.
type Snapshot struct {
	Where   string // an SQL condition; empty: all rows
	OrderBy string // SQL expressions; empty: derived from the table's key
}

// MySQL holds the settings specific to MySQL and MariaDB.
type MySQL struct {
	ServerID uint32 // 0: derived by the source
	Position string // auto, gtid, file
}

// ExactlyOnce is the Delivery mode that uses Kafka transactions.
const ExactlyOnce = "exactly-once"

// Transaction configures the Kafka transactions of exactly-once delivery.
type Transaction struct {
	Interval time.Duration // longest time between a delivery and its commit
	Timeout  time.Duration // after which the brokers abort an open transaction
}

// Checkpoint says where and how often the checkpoint is saved. Either Topic or Path is set.
type Checkpoint struct {
	Topic     string
	Path      string
	Interval  time.Duration
	MaxEvents int // limit on events delivered but not yet checkpointed
}

// Event configures how a row is converted to a record.
type Event struct {
	Preset          string // the name of the preset that supplied defaults, None, or empty
	Filter          Filter
	Columns         Columns
	TimestampZone   *time.Location // of timestamp values without a zone; nil: it is assumed
	Headers         []Header
	AddSource       bool   // Headers is the default, and the connector has several tables, whose ids may collide
	HeaderFormat    string // raw, connect, connect-json, connect-json-schema
	Placement       []Placement
	OnMissingColumn string // fail, ignore
	Topic           string // template
	Route           Route  // replaces Topic unless zero
	// PayloadFormat is raw, envelope, cloudevents, cloudevents-json, connect-json, connect-json-schema, avro or
	// json-schema.
	PayloadFormat    string
	Schema           Schema // for avro and json-schema
	KeyFormat        string // raw, connect-json, connect-json-schema
	ExpandJSON       bool   // treat text that holds a JSON object or array as JSON
	TombstoneOnEmpty bool   // NULL or blank payload becomes a tombstone
	OnNullKey        string // reject, id, null
}

// TableOverride holds the event settings of a table that has an alias: the global settings with the table's overrides
// applied.
type TableOverride struct {
	Table Table
	Event
}

// Columns maps each role to a field, as transform.Columns does.
type Columns struct {
	ID, AggregateID, AggregateType, EventType, Payload string
	Timestamp, Headers, Trace, SchemaVersion, RowID    string
}

// Route derives the topic by applying a regular expression to a column's value.
type Route struct{ By, Regex, Replacement string }

// None is the value that turns off a column, a header list or the table list.
const None = "none"

// Header selects one of the built-in record headers.
type Header struct {
	Name  string // one of headerNames or headerGroups; None alone: no header
	Alias string // the header key; equal to Name unless renamed
}

// Kafka holds the settings of the Kafka sink.
type Kafka struct {
	Brokers          []string // host:port
	ClientID         string
	Security         Security
	Compression      string // none, gzip, snappy, lz4, zstd
	Partitioner      string // murmur2, crc32, fnv1a
	Linger           time.Duration
	BatchBytes       int
	MaxMessageBytes  int // key + value + headers, uncompressed
	CreateTopics     bool
	TopicPartitions  int           // -1: the broker's default
	TopicReplication int           // -1: the broker's default
	RejectAfter      time.Duration // how long to retry a recoverable error before rejecting the event
}

// RecoversAutomatically reports whether run replaces a lost position itself.
func (c *Config) RecoversAutomatically() bool { return c.OnLostPosition == "recover" }

// PublishesToKafka reports whether the events go to Kafka.
func (c *Config) PublishesToKafka() bool { return c.Sink == "kafka" }

// Prints reports whether the events go to standard output.
func (c *Config) Prints() bool { return c.Sink == "stdout" }

// UsesKafka reports whether the events or the checkpoint go to Kafka.
func (c *Config) UsesKafka() bool { return c.PublishesToKafka() || c.Checkpoint.Topic != "" }

// Parks reports whether rejected events go to the dead-letter topic.
func (c *Config) Parks() bool { return c.PublishesToKafka() && c.OnReject == "dead-letter" }

// MayPark reports whether the dead-letter topic can be needed. With exactly-once delivery, events also wait there for
// a missing topic.
func (c *Config) MayPark() bool { return c.Parks() || c.Delivery == ExactlyOnce }

// PublishesReusedIDs reports whether an event is published although its id was used before.
func (c *Config) PublishesReusedIDs() bool { return c.OnReusedIDs == "publish" }

// patternOf returns the pattern of which a table is a tenant, or "".
func (c *Config) patternOf(table string) string {
	name := tenant.Split(table)
	if i := slices.IndexFunc(c.Tables, func(t Table) bool { return t.Matches(name) }); i >= 0 && c.Tables[i].IsPattern() {
		return c.Tables[i].String()
	}
	return ""
}
