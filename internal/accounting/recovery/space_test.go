//go:build unix

package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/source/database"
)

var errSlotGone = fault.Position(fault.CodePositionLost, "", nil, "the slot is gone")

func requireSays(t *testing.T, err error, parts ...string) {
	t.Helper()
	if fault.As(err) == nil {
		t.Fatalf("got %v, want a fault", err)
	}
	text := fmt.Sprintf("%v %v", err, fault.As(err).Fix.Advice())
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("the message lacks %q: %s", part, text)
		}
	}
	for _, wrong := range []string{command.DatabaseUnreachable, "index"} {
		if strings.Contains(text, wrong) {
			t.Errorf("the message says %q: %s", wrong, text)
		}
	}
}

// A limit on the size of files stands in for a full disk. It applies to a whole process, so the test runs in its own.
func TestFullTemporaryDirectoryIsExplained(t *testing.T) {
	if t.Name() != os.Getenv("OUTBOXD_TEST_CHILD") {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "OUTBOXD_TEST_CHILD="+t.Name())
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	w := accountingtest.NewWorld(t)
	deliverMonth(w)
	for id := 11; id < 500; id++ {
		w.Insert(id)
	}
	w.LoseLog()

	full, roomy := t.TempDir(), t.TempDir()
	var usual syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual))
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 100, Max: usual.Max}))
	t.Setenv("TMPDIR", full)
	_, err := planAutomatic(t, w)
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &usual))
	err = command.DatabaseError(err) // as if a listing had returned it
	if strings.Contains(fmt.Sprint(err), command.DatabaseUnreachable) {
		t.Errorf("the database is blamed: %v", err)
	}
	want := []string{"files in " + full + " ", "300 bytes for each row", "Set TMPDIR"}
	requireSays(t, AutomaticError(w.Config, errSlotGone, err, false), want...)
	requireSays(t, spill.Explain(err, ""), want...)

	t.Setenv("TMPDIR", roomy)
	if rows, err := planAutomatic(t, w); err != nil || rows != 489 {
		t.Errorf("after the fix, it plans %d rows: %v", rows, err)
	}
}

func TestServersTemporaryLimitIsNamed(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	deliverMonth(w)
	w.LoseLog()
	saved, err := w.Store.Load(t.Context())
	must(t, err)
	conn := connectorOf(w)
	conn.DB = withoutSpace{w}
	_, err = RunAutomatic(t.Context(), w.Config, conn, saved.Position, errSlotGone, Options{Progress: noProgress}, zap.NewNop())
	requireSays(t, err, errTooLarge.Error(), "Raise temp_file_limit")
	expect.Equal(t, "code", fault.As(err).Code, fault.CodePositionLost)
}

var errTooLarge = errors.New("temporary file size exceeds the limit")

// withoutSpace is a server that cannot sort the table.
type withoutSpace struct{ *accountingtest.World }

func (w withoutSpace) List(ctx context.Context, what database.Listing, take func([]database.Listed) error) error {
	if what.Ordered {
		return errTooLarge
	}
	return w.World.List(ctx, what, take)
}

func (withoutSpace) SpaceFix(err error) string {
	if errors.Is(err, errTooLarge) {
		return "Raise temp_file_limit."
	}
	return ""
}
