package spill

import (
	"io"
	"os"
	"testing"
)

// A file that has a name would outlive a killed process.
func TestSortOnDiskUsesNoNamedFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := NewSet(dir, "test")
	defer s.Close()
	s.SortLimit = 2
	for _, letter := range []byte("dbeac") {
		if err := s.Add([]byte("key"), []byte{letter}); err != nil {
			t.Fatal(err)
		}
	}
	byContents := func(entry []byte) ([]byte, int64) { return entry, 0 }
	var got []byte
	for n := range Files {
		err := s.Sorted(n, byContents, func(entry []byte) error {
			got = append(got, entry...)
			named, err := os.ReadDir(dir)
			if len(named) > 0 {
				t.Errorf("the directory holds %v", named)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if string(got) != "abcde" {
		t.Errorf("sorted as %q, want abcde", got)
	}
}

func TestReadsSeeEveryEarlierAppend(t *testing.T) {
	t.Parallel()
	f := File{Dir: t.TempDir()}
	defer f.Close()
	for _, want := range []string{"", "x", "xx"} {
		r, err := f.Section(0, f.Size())
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Errorf("read %q, want %q", got, want)
		}
		if err := f.Append([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Fill(make([]byte, 4), 0); err == nil {
		t.Error("read 4 of 3 bytes")
	}
}
