package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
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

func (at variant) String() string { return fmt.Sprintf("%s/%s/%s", at.service, at.store, at.shape) }

func (at variant) isPostgres() bool { return strings.HasPrefix(at.service, "postgres") }

// on returns a variant with a checkpoint file and a plain table, for tests that depend on neither.
func on(service string) variant { return variant{service, inFile, harness.Plain} }

// variantsOn returns one variant per service. Consecutive values of rotation give each service the other checkpoint
// store and the next table layout, so that different tests cover different combinations.
func variantsOn(turn int, services ...string) []variant {
	shapes := []harness.Shape{harness.Plain, harness.Debezium, harness.Binary}
	var all []variant
	for i, service := range services {
		at := variant{service: service, store: [...]store{inFile, inTopic}[(i+turn)%2]}
		n := len(shapes)
		if at.isPostgres() {
			n--
		}
		at.shape = shapes[(i+turn)%n]
		all = append(all, at)
	}
	return all
}

// allServers is for scenarios that depend on the kind of position or on the binlog's row metadata.
func allServers(turn int) []variant {
	return variantsOn(turn, "postgres", "mysql", "mariadb", "mysql-nogtid", "mariadb-defaults")
}

// allDatabases is for scenarios that depend on the database.
func allDatabases(turn int) []variant { return variantsOn(turn, "postgres", "mysql", "mariadb") }

// bothSources is for scenarios that depend on the source package, but not on MySQL versus MariaDB.
func bothSources(turn int) []variant { return variantsOn(turn, "postgres", "mysql") }

// eachParallel runs a test as a parallel subtest for each variant.
func eachParallel(t *testing.T, stages []variant, test func(t *testing.T, at variant)) {
	t.Helper()
	t.Parallel()
	for _, at := range stages {
		t.Run(at.String(), func(t *testing.T) {
			t.Parallel()
			test(t, at)
		})
	}
}

// eachExclusive is eachParallel for tests that disturb their database server or write a lot to its log.
func eachExclusive(t *testing.T, stages []variant, test func(t *testing.T, at variant)) {
	t.Helper()
	eachParallel(t, stages, func(t *testing.T, at variant) {
		harness.Exclusive(t, at.service)
		test(t, at)
	})
}
