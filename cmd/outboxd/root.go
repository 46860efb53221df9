package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// newRootCommand returns the command tree.
//
// Do not set a cobra template. Linking text/template turns off the removal of unused methods, which increases the
// size of the binary and its resident memory.
func newRootCommand(p *process) *cobra.Command {
	root := &cobra.Command{
		Use: "outboxd",
		Long: `outboxd publishes the rows of a transactional outbox table to Kafka.

Without a command it runs the connector. Settings are environment variables;
"outboxd config" lists them. Results go to stdout and logs to stderr.

Exit codes: 0 success, 1 failure, 2 invalid configuration or access denied,
3 the stored position is unusable, 4 an event was rejected.
"outboxd help CODE" explains an error code, a check id or a rejection reason.`,
		Example: `  export OUTBOXD_SOURCE_URL=postgres://user:password@host:5432/database
  export OUTBOXD_KAFKA_BROKERS=host:9092
  outboxd dev     # on a development database; keeps no checkpoint
  outboxd check   # before the first run
  outboxd run     # in production`,
		RunE:          p.runConnector,
		SilenceErrors: true, // execute logs them
		SilenceUsage:  true,
		// Otherwise the value of a misplaced flag can become the command, as in "outboxd --yes --reason teardown pause".
		TraverseChildren: true,
	}
	root.SetOut(escaped(p.stdout))
	root.SetErr(escaped(p.stderr))
	root.PersistentFlags().StringVar(&p.envFile, "env-file", "",
		"read variables from `FILE`; the environment takes precedence")
	root.PersistentFlags().BoolP("help", "h", false, "show this help")

	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
		}
		root.AddCommand(commands...)
	}
	group("Set up and run",
		newCheckCommand(p), newSetupCommand(p), newRunCommand(p), newDevCommand(p), newImportDebeziumCommand(p))
	group("Control a running instance",
		newStatusCommand(p), newPauseCommand(p), newResumeCommand(p), newSkipCommand(p), newParkedCommand(p))
	group("Inspect and repair",
		newListCommand(p), newConfigCommand(p), newCheckpointCommand(p), newVerifyCommand(p), newRecoverCommand(p),
		newReplayCommand(p))
	group("Clean up",
		newPurgeCommand(p), newTeardownCommand(p))
	root.AddCommand(newCompletionCommand(p), newVersionCommand(p))
	root.SetHelpCommand(newHelpCommand(p))
	forbidOperands(root)
	return root
}

// forbidOperands makes an operand a usage error for every command that does not set Args.
func forbidOperands(cmd *cobra.Command) {
	if cmd.HasSubCommands() {
		cmd.Args = noSubcommand
		cmd.Flags().SetInterspersed(false) // report an unknown command, and not the flags that follow it
	} else if cmd.Args == nil {
		cmd.Args = maxArgs(0)
	}
	for _, sub := range cmd.Commands() {
		forbidOperands(sub)
	}
}

// requireFlag returns a PreRunE that fails with message if a flag's value is empty.
func requireFlag(value *string, message string) func(*cobra.Command, []string) error {
	return func(*cobra.Command, []string) error {
		if *value == "" {
			return usageError("%s", message)
		}
		return nil
	}
}

func (p *process) addJSONFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.json, "json", false, "print the result as JSON")
}

func (p *process) addYesFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.yes, "yes", false, "do not prompt for confirmation")
}

// addChangeFlags adds the flags of a command that changes the connector's state.
func (p *process) addChangeFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.reason, "reason", "", "`TEXT` to record in the audit log")
	p.addYesFlag(cmd)
	p.addJSONFlag(cmd)
}

// maxArgs is cobra.MaximumNArgs with a usage error.
func maxArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return usageError("%s: unexpected argument %q", commandName(cmd), args[n])
		}
		return nil
	}
}

// idIsNoOperand is maxArgs(0) for a command that takes an event's id after flags. example returns its command line.
func (p *process) idIsNoOperand(lead string, example func(id string) string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		fix := fault.Run(lead, example(cmdline.ShellWord(config.MaskURLPasswords(args[0]))))
		return usageErrorWith(p.addEnvFile(fix), "%s: unexpected argument %q", commandName(cmd), args[0])
	}
}

// commandName returns a name such as "checkpoint show".
func commandName(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "outboxd ") }

var seeHelp = fault.Do("See `outboxd help`.")

// usageError reports an invalid command line.
func usageError(format string, args ...any) error {
	return usageErrorWith(seeHelp, format, args...)
}

func usageErrorWith(fix fault.Advice, format string, args ...any) error {
	found := config.MaskURLPasswords(fmt.Sprintf(format, args...))
	return usageFault{fault.New(fault.CodeConfig, fault.ExitConfig, nil, found, fix)}
}
