package file

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
)

func TestVersion1FormatIsStable(t *testing.T) {
	t.Parallel()
	var saved []byte
	for _, c := range checkpointtest.Samples() {
		line, err := encode(c)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := decode(line); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%s decodes to %+v, %v", line, got, err)
		}
		saved = append(saved, line...)
	}
	checkpointtest.Golden(t, "testdata/version1.jsonl", saved)
}

// The store loads the released fixture and saves identical bytes.
func TestReleasedFileRoundTrips(t *testing.T) {
	t.Parallel()
	const fixture = "testdata/version1-full.json"
	want := checkpointtest.FullSample()
	got, err := New(fixture, want.Name).Load(t.Context())
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("loaded %+v, %v\nwant %+v", got, err, want)
	}
	path := filepath.Join(t.TempDir(), "checkpoint")
	if err := New(path, want.Name).Save(t.Context(), got); err != nil {
		t.Fatal(err)
	}
	saved, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	checkpointtest.Golden(t, fixture, saved)
}
