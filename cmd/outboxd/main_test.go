package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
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
	p := &process{
		environ: environ,
		stdin:   strings.NewReader(""),
		stdout:  &out,
		stderr:  &errs,
		stop:    make(chan struct{}),
	}
	if input != nil {
		p.stdin = strings.NewReader(*input)
		p.stdinTerminal = true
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
		{"unknown topic", []string{"help", "no_such_code"}, "", `check id or alert "no_such_code"`},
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
		{
			"flag before its command",
			[]string{"--json", "check"},
			"",
			"flags must follow the command: outboxd check --json",
		},
		{
			"flags before their command",
			[]string{"--env-file=x", "--yes", "setup"},
			"",
			"flags must follow the command: outboxd setup",
		},
		{"bad setting", nil, "OUTBOXD_START=later", "OUTBOXD_START"},
		{"bad setting", []string{"config"}, "OUTBOXD_START=later", "OUTBOXD_START"},
		{"topics without kafka", []string{"setup", "--topics", "a"}, "OUTBOXD_SINK=stdout", "the sink is stdout"},
		{
			"missing checkpoint directory",
			[]string{"run"},
			"OUTBOXD_CHECKPOINT=file:/does/not/exist/checkpoint",
			"/does/not/exist",
		},
		{"unavailable HTTP address", []string{"run"}, "OUTBOXD_HTTP_ADDR=192.0.2.1:80", "192.0.2.1:80"},
	} {
		t.Run(tc.name+" "+strings.Join(tc.args, " "), func(t *testing.T) {
			t.Parallel()
			o := invoke(t, env(t, tc.more), tc.args...)
			o.expectExit(2)
			o.expectFound(tc.found)
			o.expectLogged("code", "config_invalid")
			o.expectLogged("exit", 2.0)
			o.expectNotInStderr("hunter2")
			if lastLine(t, o.stderr)["fix"] == "" {
				t.Error("the logged fix is empty")
			}
		})
	}
}

func TestQuotedConditionStopsOnlyTheCommandsThatPublish(t *testing.T) {
	t.Parallel()
	for command, refused := range map[string]bool{
		"run": true, "check": true, "setup --yes": true, "recover --yes": true,
		"verify": false, "purge --older-than 1d --yes": false, "teardown --yes": false,
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			o := invoke(t, env(t, "OUTBOXD_SNAPSHOT_WHERE='sent_at IS NULL'", "OUTBOXD_START_TIMEOUT=1s"), strings.Fields(command)...)
			if code := lastLine(t, o.stderr)["code"]; (code == "config_invalid") != refused {
				t.Errorf("the code is %v; want refused: %t", code, refused)
			}
		})
	}
}

func TestIDAsAnOperandGetsItsFlag(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{"verify": "--from-id 42 --to-id 42", "replay": "--id 42", "skip": "--id 42"} {
		o := invoke(t, env(t, ""), command, "42")
		o.expectExit(2)
		o.expectInStderr("outboxd " + command + " " + want)
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"help"},
		{"--help"},
		{"-h"},
		{"setup", "-h"},
		{"run", "--help"},
		{"checkpoint", "-h"},
		{"checkpoint", "delete", "-h"},
	} {
		o := invoke(t, nil, args...)
		o.expectExit(0)
		o.expectInStdout("outboxd")
		expect.Equal(t, o.line+": stderr", o.stderr, "")
	}
	invoke(t, nil, "help", "check").expectInStdout("outboxd check [flags]", "--show-payload")
}

func TestVersion(t *testing.T) {
	t.Parallel()
	o := invoke(t, []string{"OUTBOXD_RUBBISH=1"}, "version", "--json")
	o.expectExit(0)
	var v versionInfo
	if err := json.Unmarshal([]byte(o.stdout), &v); err != nil {
		t.Fatalf("%s: %v", o.stdout, err)
	}
	expect.Equal(t, "has a version", v.Version != "", true)
	expect.Equal(t, "has a commit", v.Commit != "", true)
	expect.Prefix(t, "Go version", v.Go, "go1.")

	o = invoke(t, nil, "version")
	o.expectExit(0)
	expect.Prefix(t, "text", o.stdout, "outboxd ")
}

func TestConfig(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "env")
	if err := os.WriteFile(file, []byte("OUTBOXD_SINK=stdout\nOUTBOXD_START=resume\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	environ := env(t, "OUTBOXD_START=now")
	o := invoke(t, environ, "config", "--json", "--env-file", file)
	o.requireExit(0)
	expect.Equal(t, "stderr", o.stderr, "")
	var values []config.Value
	if err := json.Unmarshal([]byte(o.stdout), &values); err != nil {
		t.Fatalf("%s: %v", o.stdout, err)
	}
	for _, args := range [][]string{
		{"--env-file", file, "config", "--json"},
		{"-env-file=" + file, "config", "--json"},
	} {
		invoke(t, environ, args...).expectStdout(o.stdout)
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
		expect.Equal(t, "value of "+name, got[name].Value, want[0])
		expect.Equal(t, "origin of "+name, got[name].Origin, want[1])
	}
	o = invoke(t, env(t), "config")
	o.expectNotInStdout("hunter2")
	o.expectInStdout("OUTBOXD_SETUP_URL")
}

func TestConfigPrintsAnInvalidConfiguration(t *testing.T) {
	t.Parallel()
	o := invoke(t, env(t, "OUTBOXD_KAFKA_LINGER=5", "OUTBOXD_TOPICS=x"), "config")
	o.expectExit(2)
	o.expectInStdout("OUTBOXD_KAFKA_LINGER")
	o.expectFound("OUTBOXD_KAFKA_LINGER", "OUTBOXD_TOPICS")
}

func TestConfigPrintsMarkdown(t *testing.T) {
	t.Parallel()
	o := invoke(t, nil, "config", "--markdown")
	o.expectExit(0)
	o.expectStdout(config.Markdown())
}

func TestUnknownVariableCanBeAWarning(t *testing.T) {
	t.Parallel()
	o := invoke(t, env(t, "OUTBOXD_STRICT_ENV=false", "OUTBOXD_TOPICS=x"), "config")
	o.expectExit(0)
	o.expectLogged("level", "warn")
	o.expectLogged("variable", "OUTBOXD_TOPICS")
}

func TestSetupDryRunNeedsNoServer(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := run(t, env(t, "OUTBOXD_TABLES=sales.outbox"), "setup", "--dry-run", "--start", "now",
		"--topics", "a, b")
	for _, want := range []string{`CREATE PUBLICATION "shop_sales_outbox" FOR TABLE "sales"."outbox"`, `slot "shop_sales_outbox"`, `-- topic "a": kafka-topics.sh --bootstrap-server 127.0.0.1:1 --create --if-not-exists --topic a --config cleanup.policy=delete`, "--topic b "} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %s in %s", want, stdout)
		}
	}
	expect.Equal(t, "exit code, with the log "+stderr, code, 0)
	expect.Lacks(t, "plan", stdout, "search_path")
	_, stdout, _ = run(t, env(t, "OUTBOXD_KAFKA_TOPIC_PARTITIONS=6", "OUTBOXD_KAFKA_TOPIC_REPLICATION=3"), "setup",
		"--dry-run", "--topics", "a")
	for _, want := range []string{
		"--topic a --partitions 6 --replication-factor 3 ", `FOR TABLE "outbox"`,
		`schema of table "outbox" is unknown`,
	} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %s in %s", want, stdout)
		}
	}
}

func TestSetupOfMySQLNeedsNoSQL(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := run(t,
		env(t, "OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop", "OUTBOXD_CHECKPOINT=kafka:checkpoints"), "setup",
		"--dry-run", "--start", "now")
	want := []string{
		"-- mysql needs no SQL", `-- checkpoint topic "checkpoints": kafka-topics.sh`,
		"cleanup.policy=compact", "save the end of the binary log in kafka:checkpoints",
	}
	for _, w := range want {
		if !strings.Contains(stdout, w) {
			t.Errorf("no %s in %s", w, stdout)
		}
	}
	expect.Equal(t, "exit code, with the log "+stderr, code, 0)
	expect.Lacks(t, "plan", stdout, "slot")
}

func TestDecliningThePromptChangesNothing(t *testing.T) {
	t.Parallel()
	for _, input := range []string{"no\n", "\n", ""} {
		for _, args := range [][]string{
			{"setup"},
			{"checkpoint", "delete", "--reason", "x"},
			{"checkpoint", "copy", "--to", "file:other", "--reason", "x"},
		} {
			code, stdout, stderr := runWithInput(t, &input, env(t), args...)
			what := fmt.Sprintf("%v with the answer %q", args, input)
			expect.Equal(t, what+": exit code", code, 2)
			expect.Equal(t, what+": stdout", stdout, "")
			expect.Contains(t, what+": stderr", stderr, "not confirmed, nothing was done")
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

// `kubectl exec` without -i has a stdin that looks like a terminal, and ends at once.
func TestUnansweredPromptNamesTheFlag(t *testing.T) {
	t.Parallel()
	environ := env(t, "OUTBOXD_HTTP_TOKEN="+token)
	_, _, stderr := runWithInput(t, new(""), environ, "pause")
	expect.Contains(t, "stderr", stderr, "not confirmed", "--yes")
	_, _, stderr = runWithInput(t, new(""), environ, "pause", "--yes")
	expect.Lacks(t, "stderr with the flag", stderr, "not confirmed")
}

func TestDryRunWarnsOfATopicThatKafkaCannotHave(t *testing.T) {
	t.Parallel()
	code, _, stderr := run(t, env(t), "setup", "--dry-run", "--topics", "outbox.event.Billing::Invoice")
	expect.Equal(t, "exit code", code, 0)
	expect.Contains(t, "stderr", stderr, "Kafka cannot have this topic", "|classname")
	_, _, stderr = run(t, env(t), "setup", "--dry-run", "--topics", "outbox.event.Invoice")
	expect.Equal(t, "stderr for a valid name", stderr, "")
}

func TestSignalDeclinesThePrompt(t *testing.T) {
	t.Parallel()
	environ := env(t, "OUTBOXD_HTTP_TOKEN="+token)
	for _, args := range []string{"setup", "checkpoint delete", "pause", "parked drop t/a --reason x"} {
		stdin, typing := io.Pipe() // blocks
		stderr := &signalOnWrite{text: "[yes/no]", stop: make(chan struct{})}
		p := &process{
			environ:       environ,
			stdin:         stdin,
			stdout:        io.Discard,
			stderr:        stderr,
			stdinTerminal: true,
			stop:          stderr.stop,
		}
		code := p.execute(t.Context(), strings.Fields(args))
		expect.Equal(t, args+": exit code", code, 2)
		expect.Contains(t, args+": stderr", stderr.String(), "not confirmed, nothing was done")
		_ = typing.Close() // ends the prompt's goroutine
	}
}

// The env file may contain a password, so it must not keep the mode of a file that it overwrites.
func TestImportedEnvFileIsPrivate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	connector := filepath.Join(dir, "connector.json")
	out := filepath.Join(dir, "outboxd.env")
	content := `{"name":"orders","config":{"connector.class":"io.debezium.connector.postgresql.PostgresConnector",
		"database.hostname":"db","database.user":"relay","database.password":"hunter2","database.dbname":"shop",
		"topic.prefix":"shop","plugin.name":"pgoutput","table.include.list":"public.outbox",
		"key.converter":"org.apache.kafka.connect.storage.StringConverter","value.converter":"org.apache.kafka.connect.storage.StringConverter",
		"transforms":"outbox","transforms.outbox.type":"io.debezium.transforms.outbox.EventRouter"}}`
	err := errors.Join(os.WriteFile(connector, []byte(content), 0o600), os.WriteFile(out, []byte("old"), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := run(t, nil, "import-debezium", connector, "--out", out); code != 0 {
		t.Fatalf("exit %d, %s", code, stderr)
	}
	info, err := os.Stat(out)
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "mode", info.Mode().Perm(), 0o600)
	text, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	expect.Contains(t, "env file", string(text), "hunter2")
}

func TestPrintedACLsNeverCoverTheWholeCluster(t *testing.T) {
	t.Parallel()
	for _, topic := range []string{"OUTBOXD_TOPIC={event_type}", "OUTBOXD_TOPIC_ROUTE_REGEX=(?<routedByValue>[a-z]+)"} {
		_, named, _ := run(t, env(t, topic), "setup", "--dry-run", "--topics", "A,B")
		expect.Contains(t, topic, named, "--operation Write --operation DescribeConfigs --topic A --topic B\n", "--operation Read --topic A --topic B\n")
		_, unnamed, _ := run(t, env(t, topic), "setup", "--dry-run")
		expect.Contains(t, topic, unnamed, "only those in --topics")
		expect.Lacks(t, topic, named+unnamed, "*")
	}
	_, mixed, _ := run(t, env(t, "OUTBOXD_TABLES=outbox,b=bills", "OUTBOXD_TABLE_B_TOPIC={event_type}"), "setup", "--dry-run", "--topics", "A")
	expect.Contains(t, "two tables", mixed, "--topic A\n", "--topic outbox.event. --resource-pattern-type prefixed")
}
