package file

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
)

func TestFormOfVersion1(t *testing.T) {
	t.Parallel()
	var saved []byte
	for _, c := range checkpointtest.Samples() {
		line, err := encode(c)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := decode(line); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%s is read as %+v, %v", line, got, err)
		}
		saved = append(saved, line...)
	}
	checkpointtest.Golden(t, "testdata/version1.jsonl", saved)
}

// A store loads the file that the release saved, and saves the same bytes.
func TestReleasedFile(t *testing.T) {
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
