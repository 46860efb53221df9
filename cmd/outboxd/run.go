package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/config"
)

func newRunCommand(p *process) *cobra.Command {
	return &cobra.Command{
		Use:   "run",
		Short: "Run the connector in the foreground (the default)",
		Long: `Run the connector in the foreground. This is the default command.

On SIGTERM or Ctrl-C it waits for the events in flight, saves the checkpoint
and exits. A second signal ends the wait.`,
		Example: `  outboxd run
  outboxd run --env-file outboxd.env`,
		RunE: p.runConnector,
	}
}

func (p *process) runConnector(cmd *cobra.Command, _ []string) error {
	defaults, err := p.readEnvFile()
	if err != nil {
		return err
	}

	// Only the log and memory settings are needed here. Warnings and errors are ignored, because outboxd.New loads the
	// configuration again and reports them.
	cfg, _, _ := config.Load(p.environ, defaults...)
	p.log = p.newLogger(cfg.LogLevel, cfg.LogFormat)
	p.logWarnings(p.envFileWarnings)

	v := readVersion()
	connector, err := outboxd.New(outboxd.Config{
		Env:      p.environ,
		Defaults: defaults,
		Logger:   p.log,
		Stdout:   p.dataOutput(),
		Version:  v.Version,
		Commit:   v.Commit,
	})
	if err != nil {
		return err
	}
	app.TuneMemory(cfg, p.log)

	// The first signal cancels ctx, which starts the drain. The second cancels the command's context, which aborts it.
	cancelAbort := context.AfterFunc(cmd.Context(), connector.Abort)
	defer cancelAbort()
	ctx, cancel := p.untilSignal(cmd.Context())
	defer cancel()
	err = connector.Run(ctx)
	if fault.ExitCode(err) == fault.ExitConfig && connector.Status().EventsRead == 0 { // a start ends at its first problem
		fault.As(err).Add(fault.Run("To find further problems before the next start, run:", "outboxd check"))
	}
	return err
}
