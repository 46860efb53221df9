package topic

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
)

// Records that the release wrote decode to the samples, and the samples encode to the same bytes.
func TestFormOfVersion1(t *testing.T) {
	t.Parallel()
	for fixture, samples := range map[string][]checkpoint.Checkpoint{
		"testdata/version1.txt":      checkpointtest.Samples(),
		"testdata/version1-full.txt": {checkpointtest.FullSample()},
	} {
		marker := checkpoint.Checkpoint{Name: samples[0].Name, SavedAt: samples[0].SavedAt}
		if got, want := decodeFixture(t, fixture), append(slices.Clip(samples), marker); !reflect.DeepEqual(got, want) {
			t.Errorf("%s is read as\n%+v, want\n%+v", fixture, got, want)
		}
		var saved []byte
		add := func(key, value []byte) { saved = slices.Concat(saved, key, []byte(" "), value, []byte("\n")) }
		for _, c := range samples {
			add(encode(kindCheckpoint, c))
			for i := range c.Parked {
				add(encodeParked(c, &c.Parked[i]))
			}
		}
		add(encode(kindMarker, marker))
		checkpointtest.Golden(t, fixture, saved)
	}
}

func TestRecordsWrittenWithUnicode15Open(t *testing.T) {
	t.Parallel()
	want := []checkpoint.Checkpoint{checkpointtest.Unicode15Sample()}
	if got := decodeFixture(t, "testdata/unicode15.txt"); !reflect.DeepEqual(got, want) {
		t.Errorf("the records are read as\n%+v, want\n%+v", got, want)
	}
}

// decodeFixture reads lines of key and value. Parked entries follow their checkpoint.
func decodeFixture(t *testing.T, fixture string) (all []checkpoint.Checkpoint) {
	t.Helper()
	data, err := os.ReadFile(fixture)
	if err != nil {
		t.Fatal(err)
	}
	entries := 0 // announced by a checkpoint and not read yet
	for line := range strings.Lines(string(data)) {
		recordKey, value, _ := strings.Cut(line, " ")
		_, kind, _ := strings.Cut(recordKey, "/")
		record, err := decode(kind, []byte(value))
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if record.Parked != nil {
			last := &all[len(all)-1]
			last.Parked = append(last.Parked, *record.Parked)
			entries--
			continue
		}
		c, err := record.checkpoint()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		all, entries = append(all, c), entries+record.Entries
	}
	if entries != 0 {
		t.Errorf("%s: the count of parked entries is off by %d", fixture, entries)
	}
	return all
}
