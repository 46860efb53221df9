package file

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/fault"
)

// A ledger only appends fields to the released form, and a file whose ledger was altered is rejected.
func TestLedgerFormat(t *testing.T) {
	t.Parallel()
	released, err := os.ReadFile("testdata/version1-full.json")
	if err != nil {
		t.Fatal(err)
	}
	const ledger, checksum = `,"ledger":"abc"`, `,"ledger_checksum":"sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"`
	with := func(fields string) []byte {
		return []byte(strings.TrimSuffix(string(released), "}\n") + fields + "}\n")
	}
	c := checkpointtest.FullSample()
	c.Ledger = "abc"
	if saved, err := encode(c); err != nil || string(saved) != string(with(ledger+checksum)) {
		t.Errorf("encoded as %s, %v", saved, err)
	}
	if got, err := decode(with(ledger + checksum)); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	for _, fields := range []string{ledger, checksum, `,"ledger":"abd"` + checksum} {
		if _, err := decode(with(fields)); err == nil {
			t.Errorf("accepted %s", fields)
		}
	}
}

func TestCorruptPurgeTimeIsReported(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	if err := os.WriteFile(path+".purged", []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := New(path, "orders").LoadPurgeNote(t.Context()); !fault.Is(err, fault.CodeConfig) {
		t.Error(err)
	}
}

func TestAttachNoteLastsUntilDelete(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	expect := func(name, want string) {
		t.Helper()
		if got, err := New(path, name).LoadAttachNote(t.Context()); err != nil || got != want {
			t.Fatalf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	store := New(path, "orders")
	if err := store.SaveAttachNote(t.Context(), "1/2/3"); err != nil {
		t.Fatal(err)
	}
	expect("orders", "1/2/3")
	expect("other", "")
	if err := store.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect("orders", "")
}

func TestLossNoteLastsUntilDelete(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	store := New(path, "orders")
	expect := func(s checkpoint.Store, want string) {
		t.Helper()
		if got, err := s.LoadLossNote(t.Context()); err != nil || got != want {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	}
	if err := store.SaveLossNote(t.Context(), "rows"); err != nil {
		t.Fatal(err)
	}
	expect(store, "rows")
	expect(New(path, "other"), "")

	// A note that is damaged must not pass for one that keeps no rows.
	if err := os.WriteFile(path+".losses", []byte(`{"name":"orders","losses":"cows"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := store.LoadLossNote(t.Context()); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("a damaged note: %v", err)
	}
	if err := store.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect(store, "")
}
