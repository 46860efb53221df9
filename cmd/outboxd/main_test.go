package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

// run executes a command line without a terminal.
func run(t *testing.T, environ []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	return runWithInput(t, nil, environ, args...)
}

// runWithInput executes a command line with input typed at a terminal. If input is nil, there is no terminal.
func runWithInput(t *testing.T, input *string, environ []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	p := &process{environ: environ, stdin: strings.NewReader(""), stdout: &out, stderr: &errs, stop: make(chan struct{})}
	if input != nil {
		p.stdin, p.stdinTerminal = strings.NewReader(*input), true
	}
	code = p.execute(context.Background(), args)
	return code, out.String(), errs.String()
}

// env returns a valid configuration whose servers refuse connections.
func env(t *testing.T, more ...string) []string {
	return append([]string{
		"OUTBOXD_SOURCE_URL=postgres://relay:hunter2@127.0.0.1:1/shop",
		"OUTBOXD_KAFKA_BROKERS=127.0.0.1:1",
		"OUTBOXD_CHECKPOINT=file:" + filepath.Join(t.TempDir(), "checkpoint"),
	}, more...)
}

// lastLine decodes the last log line.
func lastLine(t *testing.T, stderr string) map[string]any {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(stderr), "\n")
	var fields map[string]any
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &fields); err != nil {
		t.Fatalf("last line of %q: %v", stderr, err)
	}
	return fields
}

func TestUsageErrorsExitWithTwo(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		args  []string
		more  string
		found string
	}{
		{"unknown command", []string{"rum"}, "", `unknown command "rum"`},
		{"no file to import", []string{"import-debezium"}, "", "FILE is required"},
		{"unknown flag", []string{"check", "--payload"}, "", "payload"},
		{"extra argument", []string{"version", "please"}, "", `"please"`},
		{"unknown start", []string{"setup", "--start", "then"}, "", "expected now or snapshot"},
		{"set without a position", []string{"checkpoint", "set"}, "", "--to POSITION is required"},
		{"unknown subcommand", []string{"checkpoint", "move"}, "", "expected one of copy, delete, set, show"},
		{"copy without a destination", []string{"checkpoint", "copy"}, "", "--to file:PATH is required"},
		{"copy to an invalid store", []string{"checkpoint", "copy", "--to", "nowhere"}, "", "kafka:TOPIC"},
		{"no terminal", []string{"checkpoint", "delete"}, "", "pass --yes"},
		{"no terminal", []string{"checkpoint", "delete", "--json"}, "", "pass --yes"},
		{"no terminal", []string{"checkpoint", "set", "--to", "0/1"}, "", "pass --yes"},
		{"no such env file", []string{"--env-file", "/does/not/exist"}, "", "env file"},
		{"flag before its command", []string{"--json", "check"}, "", "flags must follow the command: outboxd check --json"},
		{"flags before their command", []string{"--env-file=x", "--yes", "setup"}, "", "flags must follow the command: outboxd setup"},
		{"bad setting", nil, "OUTBOXD_START=later", "OUTBOXD_START"},
		{"bad setting", []string{"config"}, "OUTBOXD_START=later", "OUTBOXD_START"},
		{"topics without kafka", []string{"setup", "--topics", "a"}, "OUTBOXD_SINK=stdout", "the sink is stdout"},
		{"missing checkpoint directory", []string{"run"}, "OUTBOXD_CHECKPOINT=file:/does/not/exist/checkpoint", "/does/not/exist"},
		{"unavailable HTTP address", []string{"run"}, "OUTBOXD_HTTP_ADDR=192.0.2.1:80", "192.0.2.1:80"},
	} {
		t.Run(tc.name+" "+strings.Join(tc.args, " "), func(t *testing.T) {
			t.Parallel()
			code, _, stderr := run(t, env(t, tc.more), tc.args...)
			last := lastLine(t, stderr)
			found, _ := last["found"].(string)
			if code != 2 || !strings.Contains(found, tc.found) || last["code"] != "config_invalid" || last["fix"] == "" || last["exit"] != 2.0 {
				t.Errorf("exit %d, last line %v", code, last)
			}
			if strings.Contains(stderr, "hunter2") {
				t.Errorf("a secret is logged: %s", stderr)
			}
		})
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"help"}, {"--help"}, {"-h"}, {"setup", "-h"}, {"run", "--help"}, {"checkpoint", "-h"}, {"checkpoint", "delete", "-h"}} {
		code, stdout, stderr := run(t, nil, args...)
		if code != 0 || !strings.Contains(stdout, "outboxd") || stderr != "" {
			t.Errorf("%v: exit %d, %q, %q", args, code, stdout, stderr)
		}
	}
	if _, stdout, _ := run(t, nil, "help", "check"); !strings.Contains(stdout, "outboxd check [flags]") || !strings.Contains(stdout, "--show-payload") {
		t.Errorf("help check: %s", stdout)
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	code, stdout, _ := run(t, []string{"OUTBOXD_RUBBISH=1"}, "version", "--json")
	var v versionInfo
	if err := json.Unmarshal([]byte(stdout), &v); code != 0 || err != nil || v.Version == "" || v.Commit == "" || !strings.HasPrefix(v.Go, "go1.") {
		t.Errorf("exit %d, %v, %s", code, err, stdout)
	}
	if code, stdout, _ = run(t, nil, "version"); code != 0 || !strings.HasPrefix(stdout, "outboxd ") {
		t.Errorf("exit %d, %s", code, stdout)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "env")
	if err := os.WriteFile(file, []byte("OUTBOXD_SINK=stdout\nOUTBOXD_START=resume\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	environ := env(t, "OUTBOXD_START=now")
	code, stdout, stderr := run(t, environ, "config", "--json", "--env-file", file)
	var values []config.Value
	if err := json.Unmarshal([]byte(stdout), &values); err != nil || code != 0 || stderr != "" {
		t.Fatalf("exit %d, %v: %s%s", code, err, stdout, stderr)
	}
	for _, args := range [][]string{{"--env-file", file, "config", "--json"}, {"-env-file=" + file, "config", "--json"}} {
		if _, again, stderr := run(t, environ, args...); again != stdout {
			t.Errorf("%v: %s%s", args, again, stderr)
		}
	}
	got := map[string]config.Value{}
	for _, v := range values {
		got[v.Name] = v
	}
	for name, want := range map[string][2]string{
		"OUTBOXD_SOURCE_URL": {"postgres://relay:***@127.0.0.1:1/shop", "environment"},
		"OUTBOXD_START":      {"now", "environment"},
		"OUTBOXD_SINK":       {"stdout", "env-file"},
		"OUTBOXD_NAME":       {"shop-outbox", "derived"},
		"OUTBOXD_LOG_LEVEL":  {"info", "default"},
	} {
		if v := got[name]; v.Value != want[0] || v.Origin != want[1] {
			t.Errorf("%s is %+v, want %v", name, v, want)
		}
	}
	if _, stdout, _ = run(t, env(t), "config"); strings.Contains(stdout, "hunter2") || !strings.Contains(stdout, "OUTBOXD_SETUP_URL") {
		t.Errorf("%s", stdout)
	}
}

func TestConfigPrintsAnInvalidConfiguration(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := run(t, env(t, "OUTBOXD_KAFKA_LINGER=5", "OUTBOXD_TOPICS=x"), "config")
	found := lastLine(t, stderr)["found"].(string)
	if code != 2 || !strings.Contains(stdout, "OUTBOXD_KAFKA_LINGER") || !strings.Contains(found, "OUTBOXD_KAFKA_LINGER") || !strings.Contains(found, "OUTBOXD_TOPICS") {
		t.Errorf("exit %d: %s, %s", code, stdout, found)
	}
}

func TestConfigPrintsMarkdown(t *testing.T) {
	t.Parallel()
	if code, stdout, _ := run(t, nil, "config", "--markdown"); code != 0 || stdout != config.Markdown() {
		t.Errorf("exit %d", code)
	}
}

func TestUnknownVariableCanBeAWarning(t *testing.T) {
	t.Parallel()
	code, _, stderr := run(t, env(t, "OUTBOXD_STRICT_ENV=false", "OUTBOXD_TOPICS=x"), "config")
	if last := lastLine(t, stderr); code != 0 || last["level"] != "warn" || last["variable"] != "OUTBOXD_TOPICS" {
		t.Errorf("exit %d, %v", code, last)
	}
}

func TestSetupDryRunNeedsNoServer(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := run(t, env(t, "OUTBOXD_TABLES=sales.outbox"), "setup", "--dry-run", "--start", "now", "--topics", "a, b")
	for _, want := range []string{`CREATE PUBLICATION "shop_sales_outbox" FOR TABLE "sales"."outbox"`, `slot "shop_sales_outbox"`, `-- topic "a": kafka-topics.sh --bootstrap-server 127.0.0.1:1 --create --if-not-exists --topic a --config cleanup.policy=delete`, "--topic b "} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %s in %s", want, stdout)
		}
	}
	if code != 0 || strings.Contains(stdout, "search_path") {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	_, stdout, _ = run(t, env(t, "OUTBOXD_KAFKA_TOPIC_PARTITIONS=6", "OUTBOXD_KAFKA_TOPIC_REPLICATION=3"), "setup", "--dry-run", "--topics", "a")
	for _, want := range []string{"--topic a --partitions 6 --replication-factor 3 ", `FOR TABLE "outbox"`, `schema of table "outbox" is unknown`} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %s in %s", want, stdout)
		}
	}
}

func TestSetupOfMySQLNeedsNoSQL(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := run(t, env(t, "OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop", "OUTBOXD_CHECKPOINT=kafka:checkpoints"), "setup", "--dry-run", "--start", "now")
	want := []string{"-- mysql needs no SQL", `-- checkpoint topic "checkpoints": kafka-topics.sh`, "cleanup.policy=compact", "save the end of the binary log in kafka:checkpoints"}
	for _, w := range want {
		if !strings.Contains(stdout, w) {
			t.Errorf("no %s in %s", w, stdout)
		}
	}
	if code != 0 || strings.Contains(stdout, "slot") {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
}

func TestDecliningThePromptChangesNothing(t *testing.T) {
	t.Parallel()
	for _, input := range []string{"no\n", "\n", ""} {
		for _, args := range [][]string{{"setup"}, {"checkpoint", "delete", "--reason", "x"}, {"checkpoint", "copy", "--to", "file:other", "--reason", "x"}} {
			code, stdout, stderr := runWithInput(t, &input, env(t), args...)
			if code != 2 || stdout != "" || !strings.Contains(stderr, "not confirmed, nothing was done") {
				t.Errorf("%v %q: exit %d, %s%s", args, input, code, stdout, stderr)
			}
		}
	}
}

// signalOnWrite simulates the first signal when text is written to it.
type signalOnWrite struct {
	bytes.Buffer
	text string
	stop chan struct{}
}

func (s *signalOnWrite) Write(b []byte) (int, error) {
	if strings.Contains(string(b), s.text) {
		close(s.stop)
	}
	return s.Buffer.Write(b)
}

func TestSignalDeclinesThePrompt(t *testing.T) {
	t.Parallel()
	environ := env(t, "OUTBOXD_HTTP_TOKEN="+token)
	for _, args := range []string{"setup", "checkpoint delete", "pause", "parked drop t/a --reason x"} {
		stdin, typing := io.Pipe() // blocks
		stderr := &signalOnWrite{text: "[yes/no]", stop: make(chan struct{})}
		p := &process{environ: environ, stdin: stdin, stdout: io.Discard, stderr: stderr, stdinTerminal: true, stop: stderr.stop}
		if code := p.execute(t.Context(), strings.Fields(args)); code != 2 || !strings.Contains(stderr.String(), "not confirmed, nothing was done") {
			t.Errorf("%s: exit %d, %s", args, code, stderr)
		}
		_ = typing.Close() // ends the prompt's goroutine
	}
}

// The env file may contain a password, so it must not keep the mode of a file that it overwrites.
func TestImportedEnvFileIsPrivate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	connector, out := filepath.Join(dir, "connector.json"), filepath.Join(dir, "outboxd.env")
	content := `{"name":"orders","config":{"connector.class":"io.debezium.connector.postgresql.PostgresConnector",
		"database.hostname":"db","database.user":"relay","database.password":"hunter2","database.dbname":"shop",
		"topic.prefix":"shop","plugin.name":"pgoutput","table.include.list":"public.outbox",
		"key.converter":"org.apache.kafka.connect.storage.StringConverter","value.converter":"org.apache.kafka.connect.storage.StringConverter",
		"transforms":"outbox","transforms.outbox.type":"io.debezium.transforms.outbox.EventRouter"}}`
	if err := errors.Join(os.WriteFile(connector, []byte(content), 0o600), os.WriteFile(out, []byte("old"), 0o644)); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := run(t, nil, "import-debezium", connector, "--out", out); code != 0 {
		t.Fatalf("exit %d, %s", code, stderr)
	}
	info, err := os.Stat(out)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	text, err := os.ReadFile(out)
	if err != nil || !strings.Contains(string(text), "hunter2") {
		t.Errorf("written: %q, %v", text, err)
	}
}
