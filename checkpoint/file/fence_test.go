package file

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
)

type lease struct{ lost bool }

func (l *lease) Valid() bool    { return !l.lost }
func (*lease) LossCause() error { return nil }

func underNewLease(s *Store) checkpoint.Store { return s.Under(&lease{}) }

// freezingDisk calls freeze once, before an operation.
type freezingDisk struct {
	osDisk
	op     string
	freeze func()
}

func (d *freezingDisk) before(op string) {
	if op == d.op {
		d.freeze()
	}
}

func (d *freezingDisk) list(dir string) ([]string, error) {
	d.before("list")
	return d.osDisk.list(dir)
}

func (d *freezingDisk) write(temp, path string, data []byte) error {
	d.before("write")
	return d.osDisk.write(temp, path, data)
}

func (d *freezingDisk) mkdir(temp, path string) error {
	d.before("mkdir")
	return d.osDisk.mkdir(temp, path)
}

func (d *freezingDisk) rename(from, to string) error {
	d.before("rename")
	return d.osDisk.rename(from, to)
}

func TestLateWriteOfFormerHolderHasNoEffect(t *testing.T) {
	t.Parallel()
	save := func(ctx context.Context, s checkpoint.Store) error { return s.Save(ctx, at("stale")) }
	remove := func(ctx context.Context, s checkpoint.Store) error { return s.Delete(ctx) }
	note := func(ctx context.Context, s checkpoint.Store) error {
		return s.SavePurgeNote(ctx, checkpoint.PurgeNote{At: time.Unix(1, 0)})
	}
	for _, c := range []struct {
		name, frozenAt string
		write          func(context.Context, checkpoint.Store) error
	}{
		{"save", "list", save}, {"save", "write", save}, {"save", "rename", save},
		{"delete", "list", remove}, {"delete", "mkdir", remove}, {"delete", "rename", remove},
		{"purge time", "write", note}, {"purge time", "rename", note},
	} {
		t.Run(c.name+" frozen before "+c.frozenAt, func(t *testing.T) {
			t.Parallel()
			dir, former, purged := t.TempDir(), &lease{}, time.Unix(2, 0)
			path := filepath.Join(dir, "checkpoint")
			if err := New(path, name).Save(t.Context(), at("old")); err != nil {
				t.Fatal(err)
			}
			s := New(path, name)
			s.disk = &freezingDisk{op: c.frozenAt, freeze: sync.OnceFunc(func() {
				former.lost = true
				ctx, successor := t.Context(), underNewLease(New(path, name))
				if err := errors.Join(successor.Save(ctx, at("new")), successor.SavePurgeNote(ctx, checkpoint.PurgeNote{At: purged})); err != nil {
					t.Error(err)
				}
			})}
			if err := c.write(t.Context(), s.Under(former)); err == nil {
				t.Error("the former holder's write succeeded")
			}
			if got, err := New(path, name).Load(t.Context()); err != nil || !got.Equal(at("new")) {
				t.Errorf("Load: %+v, %v", got, err)
			}
			if got, err := New(path, name).LoadPurgeNote(t.Context()); err != nil || !got.At.Equal(purged) {
				t.Errorf("LoadPurgeNote: %v, %v", got, err)
			}
			if got := entries(t, dir); len(got) != 2 {
				t.Errorf("directory holds %q", got)
			}
		})
	}
}

// A lease can look valid for some seconds after the server has ended its session.
func TestFormerHolderWithValidLookingLeaseCannotSave(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	ctx, former := t.Context(), underNewLease(New(path, name))
	if err := errors.Join(former.Save(ctx, at("old")), underNewLease(New(path, name)).Save(ctx, at("new"))); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := former.Save(ctx, at("stale")); !errors.Is(err, checkpoint.ErrLeaseLost) {
			t.Errorf("Save: %v, want %v", err, checkpoint.ErrLeaseLost)
		}
	}
	if got, err := former.Load(ctx); err != nil || !got.Equal(at("new")) {
		t.Errorf("Load: %+v, %v", got, err)
	}
	if err := former.Save(ctx, at("newer")); err != nil {
		t.Errorf("Save after a load: %v", err)
	}
}

func TestTakeoverRemovesOnlyTemporaryFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := New(filepath.Join(dir, "checkpoint"), name)
	others := []string{"checkpoint.tmp-copy", "checkpoint2.tmp"}
	interruptedDelete := s.fencedTemp()
	if err := os.Mkdir(interruptedDelete, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{s.sharedTemp(), s.fencedTemp(), filepath.Join(interruptedDelete, "checkpoint"), filepath.Join(dir, others[0]), filepath.Join(dir, others[1])} {
		write(t, path, []byte("x"))
	}
	ctx, leased := t.Context(), underNewLease(s)
	if err := errors.Join(leased.Save(ctx, at("1")), leased.SavePurgeNote(ctx, checkpoint.PurgeNote{At: time.Now()}), leased.Delete(ctx)); err != nil {
		t.Fatal(err)
	}
	if _, err := leased.Load(ctx); !errors.Is(err, checkpoint.ErrNone) {
		t.Errorf("Load: %v", err)
	}
	if got := entries(t, dir); !slices.Equal(got, others) {
		t.Errorf("directory holds %q, want %q", got, others)
	}
}
