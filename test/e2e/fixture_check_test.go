package e2e

import (
	"os/exec"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

// checkLine is one result in the text that check prints.
type checkLine struct {
	status   preflight.Status
	id       string
	found    string
	fix      string   // the sentences and commands of its fixes, on one line
	commands []string // the lines of its fixes that a reader would paste
}

// parseCheck reads the text that check prints.
func parseCheck(output string) (results []checkLine) {
	const commandIndent = "            "
	for line := range strings.Lines(output) {
		words := strings.Fields(line)
		if !strings.HasPrefix(line, " ") && len(words) > 1 {
			results = append(results, checkLine{status: preflight.Status(words[0]), id: words[1], found: strings.Join(words[2:], " ")})
			continue
		}
		if len(results) == 0 {
			continue
		}
		r := &results[len(results)-1]
		text := strings.TrimPrefix(strings.TrimSpace(line), "fix: ")
		if strings.HasPrefix(line, commandIndent) {
			r.commands = append(r.commands, text)
		}
		if text != "Run:" {
			r.fix = strings.TrimSpace(r.fix + " " + text)
		}
	}
	return results
}

// problemIn returns the first failure with an ID in check's output, or else the first warning, or else the zero checkLine.
func problemIn(output, id string) checkLine {
	results := parseCheck(output)
	for _, status := range []preflight.Status{preflight.Fail, preflight.Warn} {
		if i := slices.IndexFunc(results, func(r checkLine) bool { return r.id == id && r.status == status }); i >= 0 {
			return results[i]
		}
	}
	return checkLine{}
}

// problem runs check and returns problemIn of its output.
func (f *fixture) problem(id string) checkLine {
	f.t.Helper()
	return problemIn(harness.Start(f.t, f.commandWithArgs("check")).Stdout(), id)
}

// checkFix runs check and returns the fix for one check ID, or "" if that check passes.
func (f *fixture) checkFix(id string) string {
	f.t.Helper()
	return f.problem(id).fix
}

// requireFix returns the fix that check's output gives for a failed check.
func (f *fixture) requireFix(output, id string) string {
	f.t.Helper()
	r := problemIn(output, id)
	if r.status != preflight.Fail || r.fix == "" {
		f.t.Fatalf("check prints no fix for %s:\n%s", id, output)
	}
	return r.fix
}

// commandsOf returns the lines that a terminal shows for pasting, of the fix in a process's last log line.
func (f *fixture) commandsOf(p *harness.Process) (commands []string) {
	f.t.Helper()
	for _, step := range message.Steps(printedFix(f.t, p, `(?s).+`)) {
		commands = append(commands, step.Commands...)
	}
	return commands
}

// paste runs printed lines as an operator would: SQL in one session of the administrator, and commands in a shell. It
// answers outboxd's prompts with --yes.
func (f *fixture) paste(commands ...string) {
	f.t.Helper()
	if len(commands) == 0 {
		f.t.Fatal("there is no command to paste")
	}
	session, err := f.db.SQL().Conn(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	defer session.Close()
	for _, command := range commands {
		f.t.Logf("paste: %s", command)
		switch program, arguments, _ := strings.Cut(command, " "); {
		case program == "outboxd":
			f.runInShell(arguments)
		case strings.HasPrefix(program, "kafka-"):
			harness.RunKafkaCommand(f.t, command)
		case program == "psql":
			f.runPsql(command)
		default:
			if _, err := session.ExecContext(f.t.Context(), command); err != nil {
				f.t.Fatalf("%s: %v", command, err)
			}
		}
	}
}

// runPsql runs a command line with the psql of the server's version, and the connector's password.
func (f *fixture) runPsql(line string) {
	f.t.Helper()
	const script = `for bin in "$("$OUTBOXD_TEST_CTL" cache)/postgres-$OUTBOXD_TEST_POSTGRES_VERSION".*/run; do PATH=$bin:$PATH; done; export PGPASSWORD=cdc-pw; `
	if out, err := exec.CommandContext(f.t.Context(), "sh", "-c", script+line).CombinedOutput(); err != nil {
		f.t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// runInShell requires outboxd to succeed with the arguments that a shell makes of a line.
func (f *fixture) runInShell(line string) {
	f.t.Helper()
	words, err := exec.CommandContext(f.t.Context(), "sh", "-c", `printf '%s\0' `+line).Output()
	if err != nil {
		f.t.Fatalf("%s: %v", line, err)
	}
	args := strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")
	if args[0] != "verify" && args[0] != "check" {
		args = append(args, "--yes")
	}
	f.run(0, args...)
}

// resetSystemLater undoes a pasted limit of the retained WAL, because a later test may get the same Postgres server.
func (f *fixture) resetSystemLater() {
	f.t.Cleanup(func() {
		for _, statement := range []string{"ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()"} {
			if _, err := f.db.SQL().Exec(statement); err != nil {
				f.t.Errorf("%s: %v", statement, err)
			}
		}
	})
}
