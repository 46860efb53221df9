package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// normalizeArgs rewrites a command line as COMMAND… --flag[=value]… -- OPERAND…, which cobra parses unambiguously.
//
// It exists because the released syntax is that of the standard flag package, which differs from cobra's: a long flag
// may have one dash, and whatever follows a help flag is ignored. An unknown command must also be a usage error where
// cobra would print help and succeed.
func normalizeArgs(root *cobra.Command, args []string) ([]string, error) {
	if isCompletionRequest(args) {
		return args, nil
	}

	cmd := root // the command that the words so far name
	var flags, rootFlags, operands []string
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		name, isFlag := flagName(arg)
		var err error
		switch {
		case arg == "--":
			operands = append(operands, args...)
			args = nil
		case isHelpFlag(arg):
			flags = append(flags, "--help")
			args = nil
		case cmd == root && isVersionFlag(arg):
			cmd, err = subcommand(root, "version")
		case isFlag && cmd.Flag(name) == nil:
			err = unknownFlagError(cmd, arg, args)
		case isFlag:
			arg, args, err = joinFlag(cmd, arg, args)
			if cmd == root {
				rootFlags = append(rootFlags, arg)
			} else {
				flags = append(flags, arg)
			}
		case cmd == root && arg == "help" && len(args) > 0 && helpTopics()[args[0]] != "":
			return []string{"help", "--", args[0]}, nil
		case cmd == root && arg == "help": // "help setup" becomes "setup --help"
			cmd, err = commandForHelp(root, args)
			args = []string{"--help"}
		case cmd.HasSubCommands():
			cmd, err = subcommand(cmd, arg)
		default:
			operands = append(operands, arg)
		}
		if err != nil {
			return nil, err
		}
	}
	if cmd.HasSubCommands() && len(operands) > 0 {
		return nil, maxArgs(0)(cmd, operands) // always an error: a group of commands takes no operands
	}

	// An --env-file before the command overrides one after it, so rootFlags come last.
	commandWords := strings.Fields(cmd.CommandPath())[1:] // without "outboxd"
	return slices.Concat(commandWords, flags, rootFlags, []string{"--"}, operands), nil
}

// isCompletionRequest reports whether a shell's completion script made the call. Its last word is unfinished.
func isCompletionRequest(args []string) bool {
	return len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd)
}

func isVersionFlag(arg string) bool { return arg == "--version" || arg == "-version" }

func isHelpFlag(arg string) bool {
	name, _ := flagName(arg)
	return name == "h" || name == "help"
}

// flagName returns the name in -name, --name or --name=value.
func flagName(arg string) (name string, ok bool) {
	if len(arg) < 2 || arg[0] != '-' {
		return "", false
	}
	name, _, _ = strings.Cut(strings.TrimPrefix(arg[1:], "-"), "=")
	return name, true
}

// joinFlag returns a flag of cmd as --name or --name=value, and the arguments that follow it.
func joinFlag(cmd *cobra.Command, arg string, args []string) (flag string, rest []string, err error) {
	name, _ := flagName(arg)
	flag = "--" + strings.TrimLeft(arg, "-")
	if strings.Contains(arg, "=") {
		return flag, args, nil
	}

	needsValue := cmd.Flag(name).NoOptDefVal == "" // NoOptDefVal is the value of a bare flag, such as "true"
	if len(args) == 0 {
		if needsValue {
			return "", nil, usageError("%s: %s needs a value", commandName(cmd), flag)
		}
		return flag, args, nil
	}
	hasOptionalValue := name == "wait" && isDuration(args[0]) // only --wait may or may not have a value
	if needsValue || hasOptionalValue {
		return flag + "=" + args[0], args[1:], nil
	}
	return flag, args, nil
}

func isDuration(s string) bool {
	_, err := time.ParseDuration(s)
	return err == nil
}

// unknownFlagError reports a flag that cmd lacks. If a subcommand follows in rest, the flag is probably meant for that.
func unknownFlagError(cmd *cobra.Command, arg string, rest []string) error {
	for _, word := range rest {
		if sub, err := subcommand(cmd, word); err == nil {
			return usageError("flags must follow the command: %s %s …", sub.CommandPath(), arg)
		}
	}
	name, _, _ := strings.Cut(arg, "=")
	return usageError("%s: unknown flag %s", commandName(cmd), name)
}

func subcommand(parent *cobra.Command, name string) (*cobra.Command, error) {
	for _, cmd := range parent.Commands() {
		if cmd.Name() == name {
			return cmd, nil
		}
	}
	if parent.HasParent() {
		return nil, usageError("unknown command %s %s: expected one of %s",
			parent.Name(), name, strings.Join(commandNames(parent), ", "))
	}
	return nil, unknownCommandError(parent, name)
}

// commandForHelp returns the command that the arguments of "outboxd help" name. Only the first must be valid.
func commandForHelp(root *cobra.Command, args []string) (*cobra.Command, error) {
	cmd := root
	for _, arg := range args {
		sub, err := subcommand(cmd, arg)
		if err == nil {
			cmd = sub
			continue
		}
		if cmd == root && !isHelpFlag(arg) && arg != "help" {
			return nil, unknownTopicError(root, arg)
		}
		break
	}
	return cmd, nil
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
