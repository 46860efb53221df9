package main

import (
	"cmp"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/debezium"
)

// This file prints the outcome of converting a connector's configuration with `outboxd import-debezium`.

// refuseImport returns the error for unsupported options. It logs only the warnings about ignored input, which may
// explain the refusal. The other warnings are logged once an import succeeds.
func (p *process) refuseImport(imported *debezium.Import, o importOptions) error {
	p.logNotes("import", imported.InputWarnings)
	options := make([]string, len(imported.Unsupported))
	for i, n := range imported.Unsupported {
		options[i] = n.Option + " " + n.Reason
	}
	command := o.command()
	if o.out != "" {
		command += " --out " + cmdline.ShellQuote(o.out)
	}
	fix := "Run `" + command + "` with the flags that each option needs, or resolve its OUTBOXD_UNRESOLVED_ line in the env file. " +
		"Until then outboxd does not start with that file."
	return fault.Config(fault.CodeConfig, fix, nil, "unsupported options: %s", strings.Join(options, "; "))
}

// reportConversion logs the warnings of an import that has succeeded, and tells the operator what to do next.
func (p *process) reportConversion(imported *debezium.Import, o importOptions) {
	// Unsupported options are only warnings here, because the operator has resolved them in --env-file.
	p.logNotes("unsupported", imported.Unsupported)
	p.logNotes("import", imported.BriefWarnings())
	if imported.Cutover != nil { // outboxd cannot reuse Debezium's slot, so the switch takes several steps
		fmt.Fprint(escaped(p.stderr), imported.Cutover.Steps(o.command(), o.out))
		return
	}
	envFile := cmdline.ShellQuote(cmp.Or(o.out, "outboxd.env"))
	p.log.Info("converted; next, run `outboxd check --env-file " + envFile + "`")
}

// logNotes writes one warning for each note.
func (p *process) logNotes(message string, notes []debezium.Note) {
	for _, n := range notes {
		p.log.Warn(message, zap.String("option", n.Option), zap.String("found", n.Reason))
	}
}
