package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Variant is the configuration that a test runs in: a server, a checkpoint store and an outbox table layout.
type Variant struct {
	Service string
	Store   Store
	Shape   harness.Shape
}

// Store is where the connector keeps its checkpoint.
type Store string

const (
	InFile  Store = "file"
	InTopic Store = "topic"
)

func (v Variant) String() string { return fmt.Sprintf("%s/%s/%s", v.Service, v.Store, v.Shape) }

func (v Variant) IsPostgres() bool { return strings.HasPrefix(v.Service, "postgres") }

// On returns a variant with a checkpoint file and a plain table, for tests that depend on neither.
func On(service string) Variant { return Variant{service, InFile, harness.Plain} }

// VariantsOn returns one variant per service. Consecutive values of rotation give each service the other checkpoint
// store and the next table layout, so that different tests cover different combinations.
func VariantsOn(rotation int, services ...string) []Variant {
	shapes := []harness.Shape{harness.Plain, harness.Debezium, harness.Binary}
	var all []Variant
	for i, service := range services {
		v := Variant{Service: service, Store: [...]Store{InFile, InTopic}[(i+rotation)%2]}
		n := len(shapes)
		if v.IsPostgres() {
			n--
		}
		v.Shape = shapes[(i+rotation)%n]
		all = append(all, v)
	}
	return all
}

// AllServers is for scenarios that depend on the kind of position or on the binlog's row metadata.
func AllServers(rotation int) []Variant {
	return VariantsOn(rotation, "postgres", "mysql", "mariadb", "mysql-nogtid", "mariadb-defaults")
}

// AllDatabases is for scenarios that depend on the database.
func AllDatabases(rotation int) []Variant {
	return VariantsOn(rotation, "postgres", "mysql", "mariadb")
}

// BothSources is for scenarios that depend on the source package, but not on MySQL versus MariaDB.
func BothSources(rotation int) []Variant { return VariantsOn(rotation, "postgres", "mysql") }

// EachParallel runs a test as a parallel subtest for each variant.
func EachParallel(t *testing.T, variants []Variant, test func(t *testing.T, v Variant)) {
	t.Helper()
	t.Parallel()
	for _, v := range variants {
		t.Run(v.String(), func(t *testing.T) {
			t.Parallel()
			test(t, v)
		})
	}
}

// EachExclusive is EachParallel for tests that disturb their database server or write a lot to its log.
func EachExclusive(t *testing.T, variants []Variant, test func(t *testing.T, v Variant)) {
	t.Helper()
	EachParallel(t, variants, func(t *testing.T, v Variant) {
		harness.Exclusive(t, v.Service)
		test(t, v)
	})
}

// EachAlternatingMode is EachParallel with at-least-once and exactly-once delivery in turn. The mode changes how Kafka
// is written, and the database how rows are read, so a scenario need not run on every pair. A rotation of 1 starts
// with exactly-once.
func EachAlternatingMode(t *testing.T, rotation int, variants []Variant, test func(t *testing.T, f *Fixture)) {
	t.Helper()
	t.Parallel()
	for i, v := range variants {
		mode := [...]string{"at-least-once", "exactly-once"}[(i+rotation)%2]
		t.Run(v.String()+"/"+mode, func(t *testing.T) {
			t.Parallel()
			f := NewFixture(t, v)
			if mode == "exactly-once" {
				f.ExactlyOnce()
			}
			test(t, f)
		})
	}
}

// PlainDatabases is AllDatabases for scenarios that need the plain table.
var PlainDatabases = []Variant{On("postgres"), On("mysql"), On("mariadb")}

// PostgresOnly is for scenarios that are specific to Postgres.
var PostgresOnly = []Variant{{"postgres", InTopic, harness.Plain}}

// DevServers has MySQL and MariaDB with their default row metadata, which names no columns.
var DevServers = []Variant{On("postgres"), On("mysql-nogtid"), On("mariadb-defaults")}

var IdentityServers = []Variant{On("postgres"), On("mysql-nogtid"), On("mariadb")}

// WorkerVariants have a table whose rows a worker updates, on servers with and without column names in the binlog.
var WorkerVariants = []Variant{
	{"mysql", InTopic, harness.Laravel}, {"mariadb-defaults", InFile, harness.Laravel},
}
