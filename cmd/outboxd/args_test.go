package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// fields splits a command line at spaces. Two single quotes stand for an empty argument.
func fields(line string) []string {
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "''", "")
	}
	return args
}

func TestEquivalentSpellings(t *testing.T) {
	t.Parallel()
	environ := env(t)
	files := strings.NewReplacer("FILE", writeFile(t, "OUTBOXD_NAME=first\n"), "OTHER",
		writeFile(t, "OUTBOXD_NAME=second\n"))
	for canonical, spellings := range map[string][]string{
		"version": {
			"--version", "-version", "version -json=false", "version --json=0", "version --json --json=F",
			"version --", "--env-file FILE version",
		},
		"version --json": {
			"version -json", "version -json=true", "version --json=1", "--version --json", "-version -json",
			"version --json --",
		},
		"config --json --env-file FILE": {
			"config -json -env-file FILE", "config -env-file=FILE -json", "config --env-file=FILE --json",
			"--env-file FILE config --json", "-env-file FILE config -json", "-env-file=FILE config --json",
			"--env-file=FILE config --json",
			"config --env-file OTHER --json --env-file FILE", "--env-file OTHER config --json --env-file FILE",
		},
		"config":                          {"config --env-file=", "config --env-file ''", "--env-file '' config"},
		"checkpoint show --env-file FILE": {"--env-file FILE checkpoint show", "checkpoint show -env-file=FILE", "checkpoint --env-file FILE show"},
		"setup --dry-run --start now --topics a,b": {
			"setup -dry-run -start now -topics a,b", "setup -topics=a,b --start=now -dry-run=true",
		},
		"completion bash": {"completion bash --env-file FILE", "--env-file FILE completion bash"},
		"--help": {
			"help", "-h", "-help", "--help=false",
		},
		"help --help": {"help help", "help -h"}, //nolint:dupword // the help of help
		"check --help": {
			"help check", "check -h", "check --h", "check -help", "check --json -h", "--help check", "-h check",
			"check -h extra", "help check extra", "--env-file FILE check -h",
		},
		"checkpoint --help":      {"checkpoint", "checkpoint -h", "checkpoint -help", "help checkpoint"},
		"parked --help":          {"parked", "parked -h", "help parked"},
		"parked show --help":     {"parked show -h", "parked show ID -help"},
		"import-debezium --help": {"import-debezium -h", "import-debezium FILE --help", "help import-debezium"},
		"verify --help": {
			"verify --wait -h", "verify -wait -h", "verify --wait=5m -h", "verify -wait=5m -h",
			"verify --wait 5m -h", "verify -wait 0 -h",
			"verify --wait=true -h", "verify --wait=false -h", "verify --wait --json -h",
			"verify --from-id -5 --to-id -1 -h",
		},
	} {
		want := invoke(t, environ, fields(files.Replace(canonical))...)
		want.requireExit(0)
		if want.stdout == "" {
			t.Fatalf("%s printed nothing", canonical)
		}
		for _, line := range spellings {
			got := invoke(t, environ, fields(files.Replace(line))...).about("same as " + canonical)
			got.expectExit(0)
			got.expectStdout(want.stdout)
		}
	}
}

func TestFlagValuesAreNotInterpreted(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"skip --yes --id -5 --reason -json":              `skip id="-5" skip="" reason="-json"`,
		"skip -yes -id=-5 -reason=--yes":                 `skip id="-5" skip="" reason="--yes"`,
		"skip --id --help --reason -h --yes":             `skip id="--help" skip="" reason="-h"`,
		"skip --id -- --reason - --yes":                  `skip id="--" skip="" reason="-"`,
		"skip --id a=b --reason=c=d --yes":               `skip id="a=b" skip="" reason="c=d"`,
		"skip --id 5 --reason -test.x --yes":             `skip id="5" skip="" reason="-test.x"`,
		"parked release --yes -- -test.topic":            `parked-release id="-test.topic" skip="" reason=""`,
		"pause --reason resume --yes":                    `pause id="" skip="" reason="resume"`,
		"pause --reason '' --yes":                        `pause id="" skip="" reason=""`,
		"resume --reason -version --yes":                 `resume id="" skip="" reason="-version"`,
		"parked drop help --reason --env-file --yes":     `parked-drop id="help" skip="" reason="--env-file"`,
		"parked release list -skip -7 -reason drop -yes": `parked-release id="list" skip="-7" reason="drop"`,
		"parked release '' --all --yes":                  `parked-release-all id="" skip="" reason=""`,
	} {
		var got string
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/actions/parked-list" {
				fmt.Fprint(w, `[{"id":"t/a"}]`)
				return
			}
			var body struct {
				Reason    string
				Arguments struct{ ID, Skip string }
			}
			_ = json.NewDecoder(r.Body).Decode(&body)
			got = fmt.Sprintf("%s id=%q skip=%q reason=%q",
				strings.TrimPrefix(r.URL.Path, "/actions/"), body.Arguments.ID, body.Arguments.Skip, body.Reason)
			fmt.Fprint(w, `{}`)
		}))
		environ := env(t, "OUTBOXD_HTTP_ADDR="+server.Listener.Addr().String(), "OUTBOXD_HTTP_TOKEN="+token)
		o := invoke(t, environ, fields(line)...)
		server.Close()
		o.expectExit(0)
		expect.Equal(t, line+": request", got, want)
		expect.Equal(t, line+": prints JSON", strings.HasPrefix(o.stdout, "{"), false)
	}
}

func TestNoCommandMeansRun(t *testing.T) {
	t.Parallel()
	environ := env(t, "OUTBOXD_START=later")
	file := writeFile(t, "")
	for _, args := range [][]string{
		nil,
		{"--"},
		{"--env-file", file},
		{"-env-file=" + file},
		{"--env-file", file, "run"},
	} {
		o := invoke(t, environ, args...)
		o.expectExit(2)
		o.expectStdout("")
		o.expectInStderr("OUTBOXD_START")
	}
	// The value of --env-file is a file even if it is the name of a command.
	o := invoke(t, environ, "--env-file", "version")
	o.expectExit(2)
	o.expectStdout("")
	o.expectInStderr("open version")
}

func TestInvalidCommandLinesAreLogged(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"''", "-", "-x", "-- version", "--json version", "--version=true", "--env-file", "run extra",
		"help no-such-command", "help --json",
		"version ''", "version -- extra", "version --json true", "version --json=maybe", "version ---json",
		"version -test.v", "version -j",
		"version --no-such-flag --help", "version --json=maybe --help", "skip --yes --id",
		"--env-file= skip --yes --id", "checkpoint move --help", "checkpoint --json", "checkpoint -- show",
		"parked show", "parked show -5", "parked show a b", "parked release --yes",
		"parked release a --all --yes", "parked drop a --yes",
		"verify --wait=soon", "verify --wait -5m", "verify --wait soon", "verify --wait --against x",
		"import-debezium a b", "stauts --help", "version -h --no-such-flag",
		"-test.v", "-- help run", "--yes --reason teardown pause", "--yes=true teardown",
	} {
		o := invoke(t, env(t), fields(line)...)
		o.expectExit(2)
		o.expectStdout("")
		o.expectLogged("code", "config_invalid")
		expect.Equal(t, line+": lines on stderr", strings.Count(o.stderr, "\n"), 1)
	}
}

func TestWaitTakesTheDurationThatFollows(t *testing.T) {
	t.Parallel()
	invoke(t, env(t), fields("verify --wait 5m --against x")...).expectFound("cannot be combined with --against")
	invoke(t, env(t), fields("verify 0 --wait")...).expectFound(`unexpected argument "0"`)
}

func TestValueOfAnUnknownFlagIsNotShown(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"--password=hunter2", "--password hunter2", "--password=hunter2 check", "check --password=hunter2",
		"check -password=hunter2", "check ---password=hunter2", "check -phunter2",
	} {
		o := invoke(t, env(t), fields(line)...)
		o.expectExit(2)
		o.expectNotInStderr("hunter2")
	}
}

func TestMisplacedFlagWithOneDashIsNamedInFull(t *testing.T) {
	t.Parallel()
	invoke(t, env(t), fields("-json status")...).expectFound("outboxd status --json")
	invoke(t, env(t), fields("status -dry-run")...).expectFound("unknown flag --dry-run")
}
