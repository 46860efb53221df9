package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// respell rewrites the documented forms that cobra cannot parse: --version for the command, a long flag with one dash,
// and --wait DURATION, whose value is optional.
func respell(cmd *cobra.Command, args []string) []string {
	words := []string{}    // for nil, cobra would read os.Args
	var before *pflag.Flag // the previous word, if it is a flag without =
	for i, arg := range args {
		name, _, hasValue := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
		previous, flag := before, cmd.Flag(name)
		before = nil
		switch {
		case previous != nil && (previous.NoOptDefVal == "" || previous.Name == "wait" && isDuration(arg)):
			words[len(words)-1] += "=" + arg
		case arg == "--":
			return append(words, args[i:]...)
		case !cmd.HasParent() && (arg == "--version" || arg == "-version"):
			arg = "version"
			fallthrough
		case !strings.HasPrefix(arg, "-"):
			cmd, _, _ = cmd.Find([]string{arg})
			words = append(words, arg)
		case arg == "--h":
			words = append(words, "--help")
		case !hasFlag(cmd.Root(), name):
			words = append(words, arg)
		default:
			words = append(words, "--"+strings.TrimLeft(arg, "-"))
			if !hasValue {
				before = flag
			}
		}
	}
	return words
}

// hasFlag reports whether cmd or a command below it has a flag.
func hasFlag(cmd *cobra.Command, name string) bool {
	return cmd.Flag(name) != nil || slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return hasFlag(sub, name) })
}

func isDuration(s string) bool {
	_, err := time.ParseDuration(s)
	return err == nil
}

// refuseSkipped fails if cobra has passed over a word on its way to cmd: one after --, as in "outboxd -- help run", or
// one that pflag takes for a flag of go test. words is the result of respell, which has joined each value to its flag.
func refuseSkipped(cmd *cobra.Command, words []string) error {
	if end := slices.Index(words, "--"); end >= 0 {
		words = words[:end]
	}
	skipped := slices.DeleteFunc(slices.Clone(words), func(arg string) bool { return !strings.HasPrefix(arg, "-test.") })
	cmd.VisitParents(func(parent *cobra.Command) { skipped = append(skipped, parent.Flags().Args()...) })
	return maxArgs(0)(cmd, skipped)
}

// explainFlagError turns an error of pflag into a usage error, and returns any other unchanged. pflag would quote the
// value of an unknown flag, which may be a secret.
func explainFlagError(cmd *cobra.Command, args []string, err error) error {
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return unknownFlagError(cmd, args, "-"+e.GetSpecifiedName())
		}
		return unknownFlagError(cmd, args, "--"+e.GetSpecifiedName())
	}
	if e, ok := errors.AsType[*pflag.InvalidSyntaxError](err); ok {
		flag, _, _ := strings.Cut(e.GetSpecifiedFlag(), "=")
		return unknownFlagError(cmd, args, flag)
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		return usageError("%s: --%s needs a value", commandName(cmd), e.GetSpecifiedName())
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return usageError("%s: %v", commandName(cmd), e)
	}
	return err
}

// unknownFlagError reports a flag that cmd lacks. It may be meant for a subcommand that follows.
func unknownFlagError(cmd *cobra.Command, args []string, flag string) error {
	meant := cmd.Root()
	for _, arg := range args {
		meant, _, _ = meant.Find([]string{arg})
	}
	if cmd.HasSubCommands() && meant != cmd {
		return usageError("flags must follow the command: %s %s …", meant.CommandPath(), flag)
	}
	return usageError("%s: unknown flag %s", commandName(cmd), flag)
}

// parseTime parses the value of a flag such as --since: a timestamp, or a duration before now. "" gives the zero time.
func parseTime(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if d, err := cmdline.ParseDuration(text); err == nil && d > 0 {
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is neither a time such as 2026-11-30T12:00:00Z (UTC by default) nor a duration such as 2h", text)
}
