package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// stage is where a test takes place: a server, the store of the checkpoint, and
// the outbox table.
type stage struct {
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

func (at stage) String() string { return fmt.Sprintf("%s/%s/%s", at.service, at.store, at.shape) }

func (at stage) postgres() bool { return strings.HasPrefix(at.service, "postgres") }

// on is a stage with a plain table and a file, where neither matters.
func on(service string) stage { return stage{service, inFile, harness.Plain} }

// stagesOn returns a stage on each service. At the next turn each has the other store and another table.
func stagesOn(turn int, services ...string) []stage {
	shapes := []harness.Shape{harness.Plain, harness.Debezium, harness.Binary}
	var all []stage
	for i, service := range services {
		at := stage{service: service, store: [...]store{inFile, inTopic}[(i+turn)%2]}
		n := len(shapes)
		if at.postgres() {
			n--
		}
		at.shape = shapes[(i+turn)%n]
		all = append(all, at)
	}
	return all
}

// everywhere is for scenarios that depend on the kind of position or on the binlog's row metadata.
func everywhere(turn int) []stage {
	return stagesOn(turn, "postgres", "mysql", "mariadb", "mysql-nogtid", "mariadb-defaults")
}

// families is for scenarios that depend on the database.
func families(turn int) []stage { return stagesOn(turn, "postgres", "mysql", "mariadb") }

// sources is for scenarios that depend on the source package, but not on MySQL versus MariaDB.
func sources(turn int) []stage { return stagesOn(turn, "postgres", "mysql") }

// eachParallel runs a test on all stages, beside other parallel tests.
func eachParallel(t *testing.T, stages []stage, test func(t *testing.T, at stage)) {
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
func eachExclusive(t *testing.T, stages []stage, test func(t *testing.T, at stage)) {
	t.Helper()
	eachParallel(t, stages, func(t *testing.T, at stage) {
		harness.Exclusive(t, at.service)
		test(t, at)
	})
}
