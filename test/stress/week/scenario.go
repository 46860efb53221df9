// Package week builds an outbox that holds a week of rows, as the production page leaves it, and measures what each
// operation on it costs. Its test bounds those costs at two small sizes, and BenchmarkWeek in package bench reports them
// at large ones. Every count is taken outside outboxd: from /proc, from proxies, and from the database's statistics.
//
// Nobody can wait for a week, so the rows are backdated. Time passes for them when the age at which they are purged is
// lowered. That age is a week when the history is complete.
package week

import (
	"fmt"
	"slices"
	"strings"
)

// Shape is the kind of a table's ids. One in 1,000 integer ids is unused, as after a rollback.
type Shape string

// The shapes.
const (
	Serial Shape = "serial" // the recommended table
	Pooled Shape = "pooled" // several writers each take blocks of ids from a sequence, as Hibernate does
	UUID   Shape = "uuid"   // random, with an index on the creation time
)

// History is how a table's rows came to be published. In each history, purging has deleted the oldest rows.
type History string

// The histories. Except after Snapshot, a record has the time of its row.
const (
	Snapshot History = "snapshot" // by a snapshot, with the default record timestamps
	Dated    History = "dated"    // by a snapshot, with OUTBOXD_COLUMN_TIMESTAMP, which stays set
	Streamed History = "streamed" // from the log, week after week, and all but the last week is purged
	Expired  History = "expired"  // by a snapshot, and Kafka has deleted the records of the oldest half day
	Released History = "released" // by a snapshot of the latest release, which has also purged
)

// The values of a Scenario's fields.
var (
	Databases = []string{"postgres", "mysql", "mariadb"}
	Shapes    = []Shape{Serial, Pooled, UUID}
	Histories = []History{Snapshot, Dated, Streamed, Expired, Released}
)

// Scenario is a kind of outbox.
type Scenario struct {
	Database string
	Shape    Shape
	History  History
}

// String returns a name such as "postgres-serial-dated".
func (s Scenario) String() string { return fmt.Sprintf("%s-%s-%s", s.Database, s.Shape, s.History) }

// ParseScenario is the inverse of String.
func ParseScenario(name string) (Scenario, error) {
	database, rest, _ := strings.Cut(name, "-")
	shape, history, _ := strings.Cut(rest, "-")
	s := Scenario{database, Shape(shape), History(history)}
	if !slices.Contains(Databases, s.Database) || !slices.Contains(Shapes, s.Shape) || !slices.Contains(Histories, s.History) {
		return s, fmt.Errorf("scenario %q: want one each of %v, %v and %v, joined by hyphens", name, Databases, Shapes, Histories)
	}
	return s, nil
}

func (s Scenario) isPostgres() bool { return s.Database == "postgres" }

// hasCommitTimestamps reports whether the server tracks them. On Postgres, a recovery needs them unless the ids are serial.
func (s Scenario) hasCommitTimestamps() bool { return s.isPostgres() && s.Shape != Serial }

func (s Scenario) service() string {
	if s.hasCommitTimestamps() {
		return "postgres-timestamps"
	}
	return s.Database
}

// Size is the amount of data in an outbox.
type Size struct {
	Rows    int // in a week
	Earlier int // rows that a Streamed table has had before that week
	// Padded adds 128 bytes that hardly compress to each payload. A small topic is otherwise no larger than one fetch.
	Padded bool
}
