package file

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/base/require"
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

func TestFileWrittenWithUnicode15Opens(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("testdata/unicode15.json")
	require.NoError(t, "read the fixture", err)
	got, err := decode(data)
	if want := checkpointtest.Unicode15Sample(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("loaded %+v, %v\nwant %+v", got, err, want)
	}
	if _, err := decode(bytes.Replace(data, []byte("\U0001FAE9"), []byte("\U0001FAEA"), 1)); err == nil {
		t.Error("the file also opens with another emoji")
	}
}
