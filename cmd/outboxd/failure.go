package main

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source/creation"
)

const unexpectedFix = "If a server was unreachable, check its address and that it is running, then try again. Otherwise report this error with the preceding log lines."

// usageFault marks the fault of an invalid command line.
type usageFault struct{ error }

func (e usageFault) Unwrap() error { return e.error }

// shownFault marks a fault that the command has shown on the terminal already.
type shownFault struct{ error }

func (e shownFault) Unwrap() error { return e.error }

// reportFailure writes the last output of a failed command: lines for a person, or one log entry in JSON.
func (p *process) reportFailure(cmd *cobra.Command, err error) {
	if _, shown := errors.AsType[shownFault](err); shown {
		return
	}
	if p.cfg != nil {
		err = command.ErrorForSink(p.cfg, err)
	}
	f := fault.As(err)
	if f == nil {
		fix := fault.Do(unexpectedFix)
		if errors.Is(err, lockguard.ErrGaveWay) {
			fix = fault.Do("Run the command again when the migration has finished.")
		}
		f = fault.New(fault.CodeUnexpected, fault.ExitFailure, nil, err.Error(), fix)
	}
	_, isUsage := errors.AsType[usageFault](err)
	if p.envFile != "" {
		f = new(*f)
		f.Advice = p.addEnvFile(f.Advice)
	}

	if !p.console {
		fix := f.Fix.String()
		if !isUsage {
			fix = strings.TrimSpace(fix + "\n" + display.Pointer(f.Code))
		}
		found := strings.TrimPrefix(f.Error(), f.Code+": ")
		p.log.Error("stopped", zap.String("code", f.Code), zap.String("found", found), zap.String("fix", fix),
			zap.Int("exit", f.Exit))
		return
	}

	text := display.Of(f).Brief("Invalid command line")
	if !isUsage {
		text = failureText(cmd, f)
	}
	_, _ = io.WriteString(escaped(p.stderr), text) // if stderr fails, there is nowhere to report that
}

func failureText(cmd *cobra.Command, f *fault.Error) string {
	if cmd.Name() == "run" || !cmd.HasParent() {
		return display.OfStop(f).Text("outboxd stopped")
	}
	return display.Of(f).Text(cmd.CommandPath() + " failed")
}

// addEnvFile adds this invocation's --env-file to outboxd's commands, which would otherwise lack their settings.
func (p *process) addEnvFile(a fault.Advice) fault.Advice {
	if p.envFile == "" {
		return a
	}
	a.Fix = slices.Clone(a.Fix)
	for i := range a.Fix {
		step := &a.Fix[i]
		step.Commands = slices.Clone(step.Commands)
		for j, line := range step.Commands {
			if isOwnCommand(line) && !strings.Contains(line, " --env-file") {
				step.Commands[j] += " --env-file " + cmdline.ShellWord(p.envFile)
			}
		}
	}
	return a
}

// isOwnCommand reports whether a command line runs outboxd, perhaps after setting some of its variables.
func isOwnCommand(line string) bool {
	return strings.HasPrefix(line, "outboxd ") || (strings.HasPrefix(line, config.Prefix) && strings.Contains(line, " outboxd "))
}

// completeFix puts the command line into a fix that asks for the same command to be run with another setting, or on
// another host. The code that finds the fault does not know the command line.
func completeFix(err error, args []string) {
	f := fault.As(err)
	if f == nil {
		return
	}
	line := "outboxd"
	for _, arg := range args {
		line += " " + cmdline.ShellWord(arg)
	}
	if conflict, ok := errors.AsType[*creation.OrderConflict](err); ok {
		f.SetFix(conflict.Fix(line))
	}
	if standby, ok := errors.AsType[standbyFault](err); ok {
		f.SetFix(fault.Run("Nothing was done. Run this "+standby.response.Active.Place()+":", standby.response.Active.Command(line)))
	}
}
