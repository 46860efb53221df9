package main

import (
	"errors"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/contract/creation"
)

const unexpectedFix = "If a server was unreachable, check its address and that it is running, then try again. " +
	"Otherwise report this error with the preceding log lines."

// reportFailure writes the last output of a failed command: lines for a person, or one log entry in JSON.
func (p *process) reportFailure(cmd *cobra.Command, err error) {
	f := fault.As(err)
	if f == nil {
		f = &fault.Error{Code: fault.CodeUnexpected, Exit: fault.ExitFailure, Found: err.Error(), Fix: unexpectedFix}
		if errors.Is(err, lockguard.ErrGaveWay) {
			f.Fix = "Run the command again when the migration has finished."
		}
	}
	if p.console {
		text := p.withEnvFile(failureText(cmd, f))
		_, _ = io.WriteString(escaped(p.stderr), text) // if stderr fails, there is nowhere to report that
		return
	}
	found := strings.TrimPrefix(f.Error(), f.Code+": ")
	p.log.Error("stopped", zap.String("code", f.Code), zap.String("found", found), zap.String("fix", f.Fix),
		zap.Int("exit", f.Exit))
}

func failureText(cmd *cobra.Command, f *fault.Error) string {
	switch {
	case f.Fix == usageFix:
		return message.Of(f).Text("Invalid command line")
	case cmd.Name() == "run" || !cmd.HasParent():
		return message.OfStop(f).Text("outboxd stopped")
	}
	return message.Of(f).Text(cmd.CommandPath() + " failed")
}

// ownCommandLine matches an outboxd command that is printed on a line of its own.
var ownCommandLine = regexp.MustCompile(`(?m)^  +(OUTBOXD_\S.* )?outboxd [a-z].*$`)

// withEnvFile adds this invocation's --env-file to the commands in a text, which would otherwise lack their settings.
func (p *process) withEnvFile(text string) string {
	if p.envFile == "" {
		return text
	}
	return ownCommandLine.ReplaceAllStringFunc(text, func(line string) string {
		isSentence := strings.HasSuffix(line, ".") || strings.HasSuffix(line, ":")
		if isSentence || strings.Contains(line, " --env-file") {
			return line
		}
		return line + " --env-file " + cmdline.ShellWord(p.envFile)
	})
}

// completeFix puts the command line into the fix of a creation.OrderConflict, which asks for the same command to be run
// with another setting. The code that detects the conflict does not know the command line.
func completeFix(err error, args []string) {
	conflict, ok := errors.AsType[*creation.OrderConflict](err)
	f := fault.As(err)
	if !ok || f == nil {
		return
	}
	command := "outboxd"
	for _, arg := range args {
		command += " " + cmdline.ShellWord(arg)
	}
	message.SetFix(f, conflict.Fix(command))
}
