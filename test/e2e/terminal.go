package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// AnswerInTerminal runs a command whose input is a terminal on which an answer was typed. It returns all output. The
// command must succeed if, and only if, the answer is yes.
func (f *Fixture) AnswerInTerminal(answer string, args ...string) string {
	f.T.Helper()
	output, err := f.TryInTerminal(answer, args...)
	if (err == nil) != (answer == "yes") {
		f.T.Errorf("%s with the answer %s: error %v\n%s", args, answer, err, output)
	}
	return output
}

// TryInTerminal is AnswerInTerminal for a command that may fail after any answer.
func (f *Fixture) TryInTerminal(answer string, args ...string) (string, error) {
	f.T.Helper()
	keyboard, terminal := openTerminal(f.T)
	_, err := fmt.Fprintln(keyboard, answer)
	require.NoError(f.T, "type the answer", err)

	cmd := exec.CommandContext(f.T.Context(), harness.BinaryPath(f.T), args...)
	cmd.Dir, cmd.Stdin, cmd.Env = f.Dir, terminal, []string{"AWS_EC2_METADATA_DISABLED=true"}
	for name, value := range f.Env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, "open a pseudoterminal", err)
	t.Cleanup(func() { keyboard.Close() })
	require.NoError(t, "unlock it", unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	require.NoError(t, "get its number", err)
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, "open its other end", err)
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}
