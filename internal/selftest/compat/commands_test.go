package compat

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The help only suggests names. An entry is recorded when the binary accepts the name,
// so the layout of the help is free to change.
var (
	commandInHelp = regexp.MustCompile(`(?m)(?:^  |\| |^outboxd [a-z-]+ )([a-z][a-z-]*)`)
	flagInHelp    = regexp.MustCompile(`--([a-z][a-z-]*)`)
)

var (
	hiddenFlags = map[string][]string{"outboxd config": {"markdown"}}
	// operands are required by these commands.
	operands = map[string][]string{"outboxd import-debezium": {"FILE"}, "outboxd completion": {"bash"}}
)

func findCommands(t *testing.T, found entries, bin binary) {
	t.Helper()
	walkCommands(t, found, bin, nil, bin.run(t, nil, "--help").stdout)
	for _, args := range [][]string{
		{"help"}, {"help", "check"}, {"-h"}, {"--env-file", tempFile(t, ""), "version"},
		{"completion", "bash"}, {"completion", "zsh"}, {"completion", "fish"},
	} {
		if r := bin.run(t, nil, args...); r.exit == 0 && r.stdout != "" {
			if args[0] == "--env-file" {
				args[1] = "FILE"
			}
			found.add("command outboxd %s", strings.Join(args, " "))
		}
	}
}

// walkCommands records a command and its subcommands, which are the words that lead to another help text.
func walkCommands(t *testing.T, found entries, bin binary, path []string, help string) {
	t.Helper()
	name := strings.Join(slices.Concat([]string{"outboxd"}, path), " ")
	found.add("command %s", name)
	group := false
	for _, word := range matches(commandInHelp, help) {
		if len(path) == 2 || word == "help" {
			continue
		}
		sub := slices.Concat(path, []string{word})
		if r := bin.run(t, nil, slices.Concat(sub, []string{"--help"})...); r.exit == 0 && r.stdout != help {
			group = true
			walkCommands(t, found, bin, sub, r.stdout)
		}
	}
	if !group || len(path) == 0 { // without a command, outboxd runs the connector
		findFlags(t, found, bin, name, slices.Concat(path, operands[name]), slices.Concat(matches(flagInHelp, help), hiddenFlags[name]))
	}
}

func findFlags(t *testing.T, found entries, bin binary, command string, args, candidates []string) {
	t.Helper()
	accepts := func(flags ...string) bool {
		return bin.run(t, nil, slices.Concat(args, flags, []string{"--help"})...).exit == 0
	}
	for _, name := range slices.DeleteFunc(candidates, func(name string) bool { return name == "help" }) {
		var value []string
		if accepts("--"+name, "--no-such-flag") { // only valid as the flag's value
			value = []string{"VALUE"}
		} else if !accepts("--" + name) {
			continue
		}
		found.add("flag %s --%s", command, strings.Join(append([]string{name}, value...), " "))
		if singleDash := append([]string{"-" + name}, value...); accepts(singleDash...) {
			found.add("flag %s %s", command, strings.Join(singleDash, " "))
		}
	}
}

// matches returns the distinct texts of the pattern's first group.
func matches(pattern *regexp.Regexp, text string) []string {
	distinct := entries{}
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		distinct[m[1]] = true
	}
	return distinct.sorted()
}
