package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// variant is the configuration that a test runs in: a server, a checkpoint store and an outbox table layout.
type variant struct {
	service string
	store   store
	shape   harness.Shape
}

// store is where the connector keeps its checkpoint.
type store string

const (
	inFile  store = "file"
	inTopic store = "topic"
)

func (v variant) String() string { return fmt.Sprintf("%s/%s/%s", v.service, v.store, v.shape) }

func (v variant) isPostgres() bool { return strings.HasPrefix(v.service, "postgres") }

// on returns a variant with a checkpoint file and a plain table, for tests that depend on neither.
func on(service string) variant { return variant{service, inFile, harness.Plain} }

// variantsOn returns one variant per service. Consecutive values of rotation give each service the other checkpoint
// store and the next table layout, so that different tests cover different combinations.
func variantsOn(rotation int, services ...string) []variant {
	shapes := []harness.Shape{harness.Plain, harness.Debezium, harness.Binary}
	var all []variant
	for i, service := range services {
		v := variant{service: service, store: [...]store{inFile, inTopic}[(i+rotation)%2]}
		n := len(shapes)
		if v.isPostgres() {
			n--
		}
		v.shape = shapes[(i+rotation)%n]
		all = append(all, v)
	}
	return all
}

// allServers is for scenarios that depend on the kind of position or on the binlog's row metadata.
func allServers(rotation int) []variant {
	return variantsOn(rotation, "postgres", "mysql", "mariadb", "mysql-nogtid", "mariadb-defaults")
}

// allDatabases is for scenarios that depend on the database.
func allDatabases(rotation int) []variant {
	return variantsOn(rotation, "postgres", "mysql", "mariadb")
}

// bothSources is for scenarios that depend on the source package, but not on MySQL versus MariaDB.
func bothSources(rotation int) []variant { return variantsOn(rotation, "postgres", "mysql") }

// eachParallel runs a test as a parallel subtest for each variant.
func eachParallel(t *testing.T, variants []variant, test func(t *testing.T, v variant)) {
	t.Helper()
	t.Parallel()
	for _, v := range variants {
		t.Run(v.String(), func(t *testing.T) {
			t.Parallel()
			test(t, v)
		})
	}
}

// eachExclusive is eachParallel for tests that disturb their database server or write a lot to its log.
func eachExclusive(t *testing.T, variants []variant, test func(t *testing.T, v variant)) {
	t.Helper()
	eachParallel(t, variants, func(t *testing.T, v variant) {
		harness.Exclusive(t, v.service)
		test(t, v)
	})
}

// eachAlternatingMode is eachParallel with at-least-once and exactly-once delivery in turn. The mode changes how Kafka
// is written, and the database how rows are read, so a scenario need not run on every pair. A rotation of 1 starts
// with exactly-once.
func eachAlternatingMode(t *testing.T, rotation int, variants []variant, test func(t *testing.T, f *fixture)) {
	t.Helper()
	t.Parallel()
	for i, v := range variants {
		mode := [...]string{"at-least-once", "exactly-once"}[(i+rotation)%2]
		t.Run(v.String()+"/"+mode, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, v)
			if mode == "exactly-once" {
				f.exactlyOnce()
			}
			test(t, f)
		})
	}
}

// plainDatabases is allDatabases for scenarios that need the plain table.
var plainDatabases = []variant{on("postgres"), on("mysql"), on("mariadb")}

// postgresOnly is for scenarios that are specific to Postgres.
var postgresOnly = []variant{{"postgres", inTopic, harness.Plain}}
