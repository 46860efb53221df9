// Package storedtest has what each release has stored, for the tests of the code that reads it.
//
// testdata/VERSION.jsonl has one Fixture per line. The release's binary wrote them on real servers, driven by
// TestRecordStoredState in test/adoption/upgrade. Never edit one, or record it again with newer code.
package storedtest

import (
	"embed"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/require"
)

// Fixture is everything that one connector had stored at the end of a scenario.
type Fixture struct {
	Version  string `json:"-"` // of the release
	Scenario string
	Database string // postgres, mysql or mariadb
	Store    string // file or topic
	Name     string // of the connector

	Files       map[string]string `json:",omitempty"` // by name; the checkpoint is CheckpointFile
	Checkpoints []Record          `json:",omitempty"` // the checkpoint topic, as compaction would leave it
	DeadLetters []Record          `json:",omitempty"`

	Facts Facts
}

// CheckpointFile is the name of the checkpoint among Fixture.Files.
const CheckpointFile = "checkpoint"

// Record is a committed Kafka record. A nil key or value is null.
type Record struct {
	Offset     int64
	Producer   int64 // the producer ID of its batch
	Key, Value *string
	Headers    [][2]string `json:",omitempty"` // names and values
}

// Bytes returns the key and the value.
func (r Record) Bytes() (key, value []byte) {
	if r.Key != nil {
		key = []byte(*r.Key)
	}
	if r.Value != nil {
		value = []byte(*r.Value)
	}
	return key, value
}

// Facts say what happened in a scenario. They come from the recorder's own steps, the database and the release's output,
// and never from today's decoders. A release may be too old to store some of them. Events are named by their ids.
type Facts struct {
	Table string // with its schema
	Topic string // of the events

	Position string `json:",omitempty"` // as `checkpoint show` printed it
	Earlier  string `json:",omitempty"` // the position before a recovery or a teardown began

	Read         int64    `json:",omitempty"` // rows that the tally has counted; 0 if unknown
	HighestID    int64    `json:",omitempty"` // of those
	PartialTally bool     `json:",omitempty"` // the tally began later than the connector
	SnapshotRows int64    `json:",omitempty"` // in the table whose snapshot is under way
	LeftOutRows  int      `json:",omitempty"`
	LeftOut      []string `json:",omitempty"` // some of those rows
	Skipped      []string `json:",omitempty"`
	Altered      []string `json:",omitempty"`
	Refused      string   `json:",omitempty"` // the event at which publishing stopped
	Done         uint32   `json:",omitempty"` // the delivered rows of its transaction
	PausedBy     string   `json:",omitempty"`
	PausedWhy    string   `json:",omitempty"`
	Parked       []Letter `json:",omitempty"` // the letters of the only entry
	Deleted      []string `json:",omitempty"` // the letters that were given up with the checkpoint

	PurgeBegan time.Time `json:",omitzero"`
	PurgeEnded time.Time `json:",omitzero"`
	Attached   string    `json:",omitempty"` // the OIDs of a table and its attached partition, and the attaching transaction
	Offers     []string  `json:",omitempty"` // what purge offers to give up; only a prefix if it prints no name
	GivenUp    []string  `json:",omitempty"`
	Killed     bool      `json:",omitempty"` // its last instance had no time to clean up

	Brokers []string        `json:",omitempty"` // the cluster that has the Ends
	Ends    map[int32]int64 `json:",omitempty"` // the offset after the last record of Topic, in each partition that has any
	Broken  bool            `json:",omitempty"` // an instance has written to Topic after it had lost records
}

// Letter is a parked event.
type Letter struct {
	ID, Key  string // an event without a key is unroutable, and is stored as a row
	Reason   string
	WaitsFor string `json:",omitempty"`
	Payload  string // its SHA-256, in hexadecimal
}

//go:embed testdata
var files embed.FS

// All returns the fixtures of every release, oldest first. It fails if a release has none.
func All(t testing.TB) (all []Fixture) {
	t.Helper()
	for _, r := range release.All() {
		text, err := files.ReadFile("testdata/" + r.Version + ".jsonl")
		if err != nil || len(text) == 0 {
			t.Fatalf("release %s has no fixtures; see Releasing in CONTRIBUTING.md", r.Version)
		}
		for line := range strings.Lines(string(text)) {
			f := Fixture{Version: r.Version}
			d := json.NewDecoder(strings.NewReader(line))
			d.DisallowUnknownFields()
			require.NoError(t, "parse a fixture of "+r.Version, d.Decode(&f))
			all = append(all, f)
		}
	}
	return all
}

// Find returns the fixture whose String is name.
func Find(t testing.TB, name string) Fixture {
	t.Helper()
	all := All(t)
	i := slices.IndexFunc(all, func(f Fixture) bool { return f.String() == name })
	if i < 0 {
		t.Fatalf("there is no fixture %s", name)
	}
	return all[i]
}

// String returns a name for a subtest, such as "0.8.0/snapshot/mysql,file".
func (f Fixture) String() string {
	return f.Version + "/" + f.Scenario + "/" + f.Database + "," + f.Store
}

// Since reports whether the fixture is of the given release or a later one.
func (f Fixture) Since(version string) bool {
	index := func(version string) int {
		return slices.IndexFunc(release.All(), func(r release.Release) bool { return r.Version == version })
	}
	return index(f.Version) >= index(version)
}

// Host replaces the name of the recording machine in a checkpoint that an instance has signed.
const Host = "recorder"

// LogPositions returns the positions in the database's log that the fixture's position is or contains. That of a
// recovery has two, for example, and so does that of a connector that is adding a table.
func (f Fixture) LogPositions() []string { return logPositions(f.Facts.Position) }

var positionPrefix = regexp.MustCompile(`^[a-z]+\d+\?`)

func logPositions(position string) (found []string) {
	if !positionPrefix.MatchString(position) {
		return nil
	}
	_, query, _ := strings.Cut(position, "?")
	fields, _ := url.ParseQuery(query) // the source's parser reports an error
	for name := range fields {
		found = append(found, logPositions(fields.Get(name))...)
	}
	if found == nil {
		return []string{position}
	}
	slices.Sort(found)
	return found
}
