package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// Package compat keeps these lists complete.
func TestHelpExplainsEveryCodeAndCheck(t *testing.T) {
	t.Parallel()
	entry := regexp.MustCompile(`(?m)^(?:check|error) ([a-z_.]+)\b`)
	names := []string{"position_lost", "pg.wal_limit", "too_large", "invalid_record"}
	for _, list := range []string{"released.txt", "added.txt"} {
		text, err := os.ReadFile("../../internal/selftest/compat/testdata/" + list)
		require.NoError(t, list, err)
		for _, match := range entry.FindAllStringSubmatch(string(text), -1) {
			names = append(names, match[1])
		}
	}
	if len(names) < 90 {
		t.Errorf("found only %d codes and ids", len(names))
	}
	for _, name := range names {
		o := invoke(t, []string{"OUTBOXD_RUBBISH=1"}, "--env-file", "absent", "help", name)
		o.expectExit(0)
		o.expectInStdout(name + "\n\n")
		for _, markdown := range []string{"](", "**", "|---", "```", "../"} {
			o.expectNotInStdout(markdown)
		}
	}
}

func TestMisspellingsGetASuggestion(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"stauts":             "Did you mean `outboxd status`?",
		"hlep":               "Did you mean `outboxd help`?",
		"position_lost":      "Did you mean `outboxd help position_lost`?",
		"help stauts":        "Did you mean `outboxd help status`?",
		"help POSITION-LOST": "Did you mean `outboxd help position_lost`?",
		"help wal_limit":     "Did you mean `outboxd help pg.wal_limit`?",
		"frobnicate":         "See `outboxd help`.",
	} {
		o := invoke(t, nil, strings.Fields(line)...)
		o.expectExit(2)
		o.expectLogged("fix", want)
	}
}

func TestLoggedErrorPointsToItsHelp(t *testing.T) {
	t.Parallel()
	fix, _ := lastLine(t, invoke(t, nil, "check").stderr)["fix"].(string)
	expect.Contains(t, "fix", fix, "\nLearn more: outboxd help config_invalid")
}

func TestFirstExampleIncludesDev(t *testing.T) {
	t.Parallel()
	invoke(t, nil, "--help").expectInStdout("\n  outboxd dev ")
}
