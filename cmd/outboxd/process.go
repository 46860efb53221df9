package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/wiring"
)

// process holds the inputs and outputs of one invocation.
type process struct {
	environ        []string
	stdin          io.Reader
	stdout, stderr io.Writer
	stop           <-chan struct{} // closed on the first signal

	stdinTerminal, stdoutTerminal, stderrTerminal bool

	// Flags that several commands share.
	envFile, reason string
	json, yes       bool

	envFileWarnings []config.Warning // set by readEnvFile

	// loadConfig sets these.
	cfg   *config.Config
	parts *wiring.Parts

	log     *zap.Logger
	console bool // the log is for a person, not JSON
}

// execute runs a command line and returns the exit code.
func (p *process) execute(ctx context.Context, args []string) int {
	p.log = p.newLogger("info", "")
	cmd, err := p.runCommand(ctx, args)
	if err != nil {
		completeFix(err, args)
		p.reportFailure(cmd, err)
	}
	_ = p.log.Sync() // fails on terminals and pipes
	return fault.ExitCode(err)
}

// runCommand returns the command that it ran, or the root if args name none, together with that command's error.
func (p *process) runCommand(ctx context.Context, args []string) (*cobra.Command, error) {
	root := newRootCommand(p)
	words := respell(root, args)
	root.SetArgs(words)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flag("help").Changed { // cobra would run the command after --help=false
			return pflag.ErrHelp
		}
		return refuseSkipped(cmd, words)
	}

	// For "outboxd checkpoint move", cobra shows the help of checkpoint and succeeds, without validating the operands.
	var unknownCommand error
	showHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd.HasSubCommands() && !cmd.Flag("help").Changed {
			unknownCommand = noSubcommand(cmd, cmd.Flags().Args())
		}
		if unknownCommand == nil {
			showHelp(cmd, args)
		}
	})

	cmd, err := root.ExecuteContextC(ctx)
	return cmd, cmp.Or(unknownCommand, explainFlagError(cmd, args, err))
}

// A commandFunc does the work of a command. The first signal cancels ctx. The operand is empty if there is none.
type commandFunc func(ctx context.Context, operand string) error

// withConfig adapts run to cobra's RunE. It loads the configuration first, so validate flags in PreRunE.
func (p *process) withConfig(run commandFunc) func(*cobra.Command, []string) error {
	return p.withLoader(config.Load, run)
}

// withInstance is withConfig for a command that only talks to the running instance. Without a source or a name, it
// addresses whichever connector listens at OUTBOXD_HTTP_ADDR.
func (p *process) withInstance(run commandFunc) func(*cobra.Command, []string) error {
	return p.withLoader(config.LoadClient, run)
}

func (p *process) withLoader(load configLoader, run commandFunc) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		if err := p.loadConfig(load); err != nil {
			return err
		}
		defer p.parts.Cluster().ReuseConnections()()
		ctx, cancel := p.untilSignal(cmd.Context())
		defer cancel()
		return run(ctx, cmd.Flags().Arg(0))
	}
}

// untilSignal returns a context that the first signal cancels.
func (p *process) untilSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-p.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// readEnvFile returns the entries of --env-file, if it is set.
func (p *process) readEnvFile() (vars []string, err error) {
	if p.envFile == "" {
		return nil, nil
	}
	vars, p.envFileWarnings, err = config.ReadEnvFile(p.envFile)
	return vars, err
}

// A configLoader is config.Load or one of its variants for commands that need fewer settings.
type configLoader func(environ []string, envFile ...string) (*config.Config, []config.Warning, error)

// loadConfig reads the configuration and applies its log settings.
// After an error, p.cfg is nil or suitable only for display.
func (p *process) loadConfig(load configLoader) error {
	defaults, err := p.readEnvFile()
	if err != nil {
		return err
	}
	cfg, warnings, err := load(p.environ, defaults...)
	p.cfg = cfg // not nil even after an error, which is then logged in the configured format
	p.parts = wiring.New(cfg)
	p.log = p.newLogger(cfg.LogLevel, cfg.LogFormat)
	p.logWarnings(p.envFileWarnings)
	p.logWarnings(warnings)
	return err
}

func (p *process) logWarnings(warnings []config.Warning) {
	for _, w := range warnings {
		p.log.Warn("configuration", zap.String("variable", w.Name), zap.String("found", w.Text))
	}
}

// enableAuditLog lowers the log level to info, so that the audit line of a change is always written. A terminal keeps no
// log, and its reader gets the command's result, so there the line is omitted.
func (p *process) enableAuditLog() {
	switch {
	case p.cfg.LogLevel == "debug":
	case p.console && p.stderrTerminal:
		p.log = p.log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core { return withoutAudit{core} }))
	default:
		p.log = p.newLogger("info", p.cfg.LogFormat)
	}
}

// withoutAudit drops the entries of command.Audit.
type withoutAudit struct{ zapcore.Core }

func (c withoutAudit) With(fields []zapcore.Field) zapcore.Core {
	return withoutAudit{c.Core.With(fields)}
}

func (c withoutAudit) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if entry.Message == command.AuditMessage {
		return checked
	}
	return c.Core.Check(entry, checked)
}

// editor returns an editor of the checkpoint whose audit lines have the given reason.
func (p *process) editor(reason string) ops.Editor {
	p.enableAuditLog()
	return ops.Editor{Parts: p.parts, Reason: reason, Log: p.log}
}

func (p *process) client() client { return client{p.cfg} }

// newLogger returns a logger for stderr, and sets p.console to match. An empty format means console if stderr is a
// terminal, and otherwise JSON.
func (p *process) newLogger(level, format string) *zap.Logger {
	if format == "" && p.stderrTerminal {
		format = "console"
	}
	p.console = format == "console"
	return app.NewLogger(escaped(p.stderr), level, format)
}

// requireConfirmation prompts unless --yes is set. Without a terminal it fails.
func (p *process) requireConfirmation(name, question string) error {
	switch {
	case p.yes:
		return nil
	case !p.stdinTerminal:
		return usageError("%s needs confirmation, but stdin is not a terminal: pass --yes", name)
	}
	return p.prompt(question)
}

// prompt returns nil if the user answers yes. Any other answer, or a signal, is an error.
func (p *process) prompt(question string) error {
	if _, err := fmt.Fprintf(escaped(p.stderr), "%s [yes/no] ", question); err != nil {
		return fmt.Errorf("write prompt: %w", err)
	}
	typed := make(chan string, 1)
	failed := make(chan error, 1)
	go func() { // a read from a terminal cannot be cancelled, so this may last until the process exits
		answer, err := bufio.NewReader(p.stdin).ReadString('\n')
		if err != nil && err != io.EOF {
			failed <- err
			return
		}
		typed <- answer
	}()
	select {
	case answer := <-typed:
		if a := strings.ToLower(strings.TrimSpace(answer)); a == "yes" || a == "y" {
			return nil
		}
	case err := <-failed:
		return fmt.Errorf("read answer: %w", err)
	case <-p.stop:
	}
	return fault.Config(fault.CodeConfig, "To proceed, run the command again and answer yes, or pass --yes.", nil,
		"not confirmed, nothing was done")
}
