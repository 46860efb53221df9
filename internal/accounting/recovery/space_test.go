//go:build unix

package recovery

import (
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
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
)

var errSlotGone = fault.Position(fault.CodePositionLost, "", nil, "the slot is gone")

func requireSays(t *testing.T, err error, parts ...string) {
	t.Helper()
	if fault.As(err) == nil {
		t.Fatalf("got %v, want a fault", err)
	}
	text := fmt.Sprintf("%v %v", err, message.Fix(fault.As(err)))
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
	saved, err := w.Store.Load(t.Context())
	must(t, err)
	plan := func() error {
		o := Options{automatic: true, failedAt: saved.Position, Progress: func(string, int64, int64) {}, Confirm: func(*Report) error { return errPlanned }}
		_, err := newRecoverer(w.Config, connectorOf(w), o, zap.NewNop()).run(t.Context())
		return err
	}

	full, roomy := t.TempDir(), t.TempDir()
	var usual syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual))
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 100, Max: usual.Max}))
	t.Setenv("TMPDIR", full)
	err = plan()
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &usual))
	err = command.DatabaseError(err) // as if a listing had returned it
	if strings.Contains(fmt.Sprint(err), command.DatabaseUnreachable) {
		t.Errorf("the database is blamed: %v", err)
	}
	want := []string{"files in " + full + " ", "300 bytes for each row", "Set TMPDIR"}
	requireSays(t, AutomaticError(w.Config, errSlotGone, err, false), want...)
	requireSays(t, spill.Explain(err, ""), want...)

	t.Setenv("TMPDIR", roomy)
	if err := plan(); !errors.Is(err, errPlanned) {
		t.Errorf("after the fix: %v", err)
	}
}

func TestServersTemporaryLimitIsNamed(t *testing.T) {
	t.Parallel()
	err := errors.New(`ERROR: temporary file size exceeds "temp_file_limit" (20480kB) (SQLSTATE 53400)`)
	err = command.DatabaseError(err)
	requireSays(t, AutomaticError(accountingtest.NewWorld(t).Config, errSlotGone, err, false), "Raise temp_file_limit")
}
