package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// CommandsOf returns the lines that a terminal shows for pasting, of the fix in a process's last log line.
func (f *Fixture) CommandsOf(p *harness.Process) []string {
	f.T.Helper()
	return harness.CommandsIn(PrintedFix(f.T, p, `(?s).+`))
}

// StatusCommands returns the lines that `outboxd status` shows for pasting.
func (f *Fixture) StatusCommands() []string {
	f.T.Helper()
	return PastedLines(f.Run(0, "status"))
}

var pastedLine = regexp.MustCompile(`(?m)^ {2,}((?:outboxd |kafka-|[A-Z]{3,} ).*)$`)

// PastedLines returns the commands and statements that a command's output has on indented lines of their own.
func PastedLines(output string) (lines []string) {
	for _, match := range pastedLine.FindAllStringSubmatch(output, -1) {
		lines = append(lines, match[1])
	}
	return lines
}

// WaitMetric waits until an alert's metric has a value. An absent one counts as 0.
func (f *Fixture) WaitMetric(p *harness.Process, name string, want float64) {
	f.T.Helper()
	harness.Eventually(f.T, fmt.Sprintf("%s is %v", name, want), func() bool {
		got, _ := p.Metric(name)
		return got == want
	})
}

// RecoverAsAdvised runs the command that p has printed, which must be a recovery that asks for a decision. It then
// pastes the commands of that.
func (f *Fixture) RecoverAsAdvised(p *harness.Process) {
	f.T.Helper()
	args := strings.Fields(strings.TrimPrefix(f.CommandsOf(p)[0], "outboxd") + " --yes")
	f.Paste(f.CommandsOf(f.RunProcess(2, args...))...)
}

// FollowRecovery runs a printed recovery, and then the steps that it prints for as long as it asks for a decision. It
// returns the statements that it has run.
func (f *Fixture) FollowRecovery(command string) (statements []string) {
	f.T.Helper()
	const attempts = 4 // the application can reuse an id between a refusal and the statement that raises the counter
	for range attempts {
		f.T.Logf("paste: %s", command)
		p := harness.Start(f.T, f.CommandWithArgs(append(f.shellWords(strings.TrimPrefix(command, "outboxd ")), "--yes")...))
		if p.Wait(f.T) == 0 {
			return statements
		}
		f.T.Log(p.Stdout())
		steps := f.CommandsOf(p)
		next := slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, "outboxd recover") })
		if next < 0 {
			f.T.Fatalf("%s prints no way on:\n%s", command, p.Log())
		}
		if next > 0 {
			f.Paste(steps[:next]...)
		}
		command, statements = steps[next], append(statements, steps[:next]...)
	}
	f.T.Fatalf("the recovery is refused %d times", attempts)
	return nil
}

// shellWords returns the arguments that a shell makes of a line.
func (f *Fixture) shellWords(line string) []string {
	f.T.Helper()
	words, err := exec.CommandContext(f.T.Context(), "sh", "-c", `printf '%s\0' `+line).Output()
	require.NoError(f.T, line, err)
	return strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")
}

// Paste runs printed lines as an operator would: SQL in one session of the administrator, and commands in a shell. It
// answers outboxd's prompts with --yes.
func (f *Fixture) Paste(commands ...string) {
	f.T.Helper()
	if len(commands) == 0 {
		f.T.Fatal("there is no command to paste")
	}
	session, err := f.DB.SQL().Conn(f.T.Context())
	if err != nil {
		f.T.Fatal(err)
	}
	defer session.Close()
	for _, command := range commands {
		f.T.Logf("paste: %s", command)
		switch program, arguments, _ := strings.Cut(command, " "); {
		case program == "outboxd":
			f.RunInShell(arguments)
		case strings.HasPrefix(program, "kafka-"):
			harness.RunKafkaCommand(f.T, command)
		case program == "psql":
			f.RunPsql(command)
		default:
			if _, err := session.ExecContext(f.T.Context(), command); err != nil {
				f.T.Fatalf("%s: %v", command, err)
			}
		}
	}
}

// PasteFix runs the first command that a failed process has suggested, and requires it to succeed.
func (f *Fixture) PasteFix(p *harness.Process) {
	f.T.Helper()
	var args []string
	for i, part := range strings.Split(strings.Trim(PrintedFix(f.T, p, "`outboxd [^`]+`"), "`"), "'") {
		if quoted := i%2 == 1; quoted {
			args = append(args, part)
		} else {
			args = append(args, strings.Fields(part)...)
		}
	}
	f.Run(0, args[1:]...)
}

// RunPsql runs a command line with the psql of the server's version, and the connector's password.
func (f *Fixture) RunPsql(line string) {
	f.T.Helper()
	const script = `export PATH="$OUTBOXD_TEST_POSTGRES_BIN:$PATH" PGPASSWORD=cdc-pw; `
	if out, err := exec.CommandContext(f.T.Context(), "sh", "-c", script+line).CombinedOutput(); err != nil {
		f.T.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// RunInShell requires outboxd to succeed with the arguments that a shell makes of a line.
func (f *Fixture) RunInShell(line string) {
	f.T.Helper()
	args := f.shellWords(line)
	if args[0] != "verify" && args[0] != "check" && !strings.HasPrefix(line, "parked list") {
		args = append(args, "--yes")
	}
	f.Run(0, args...)
}

// ResetSystemLater undoes a pasted limit of the retained WAL, because a later test may get the same Postgres server.
func (f *Fixture) ResetSystemLater() {
	f.T.Cleanup(func() {
		for _, statement := range []string{"ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()"} {
			if _, err := f.DB.SQL().Exec(statement); err != nil {
				f.T.Errorf("%s: %v", statement, err)
			}
		}
	})
}

// CodeBlocks returns the fenced blocks of one language in a section of a page in docs/.
// An empty heading selects the whole page.
func CodeBlocks(t *testing.T, page, heading, language string) []string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(Root, "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	text := string(raw)
	if heading != "" {
		_, text, _ = strings.Cut(text, "\n## "+heading+"\n")
		text, _, _ = strings.Cut(text, "\n## ")
	}
	var blocks []string
	for _, m := range regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$").FindAllStringSubmatch(text, -1) {
		if m[1] == language {
			blocks = append(blocks, m[2])
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block in section %q", page, language, heading)
	}
	return blocks
}

// ExecScript executes the statements of an SQL block one at a time.
func (f *Fixture) ExecScript(block string) {
	f.T.Helper()
	for statement := range strings.SplitSeq(block, ";\n") {
		if statement = strings.TrimSpace(statement); statement != "" {
			f.Exec(statement)
		}
	}
}

// PasteShell interprets a block of exports and outboxd commands, each of which must succeed.
// It stops at "outboxd run" and returns that process, or nil if the block has no such line.
func (f *Fixture) PasteShell(block string) *harness.Process {
	f.T.Helper()
	for line := range strings.Lines(block) {
		words := strings.Fields(strings.ReplaceAll(line, "'", ""))
		if words[0] == "export" {
			name, value, _ := strings.Cut(words[1], "=")
			f.Env[name] = value
			continue
		}
		program := slices.Index(words, "outboxd")
		if program < 0 {
			f.T.Fatalf("%q is not an outboxd command", line)
		}
		c := f.Command(words[:program]...)
		c.Args = words[program+1:]
		p := harness.Start(f.T, c)
		if c.Args[0] == "run" {
			return p
		}
		if code := p.Wait(f.T); code != 0 {
			f.T.Fatalf("%s: exit code %d\n%s%s", line, code, p.Stdout(), p.Log())
		}
	}
	return nil
}
