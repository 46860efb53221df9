package main

import (
	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/dev"
)

func newDevCommand(p *process) *cobra.Command {
	return &cobra.Command{
		Use:   "dev",
		Short: "Publish a development database's outbox, without keeping state",
		Long: `Publish the outbox of a development or CI database. Only OUTBOXD_SOURCE_URL is
required. With OUTBOXD_KAFKA_BROKERS it sends the same records as "outboxd run"
and creates the topics; without brokers it prints the events.

It waits for the servers and the table, publishes the existing rows and then
the new ones. It starts over when the database is reset or a topic is deleted,
so it may repeat events. It keeps no checkpoint, skips rejected events, and
is not for production. Postgres refuses to drop a database while dev reads it.`,
		Example: `  export OUTBOXD_SOURCE_URL=postgres://user:password@localhost:5432/database
  outboxd dev
  OUTBOXD_KAFKA_BROKERS=localhost:9092 outboxd dev`,
		RunE: p.dev,
	}
}

func (p *process) dev(cmd *cobra.Command, _ []string) error {
	var ignored []string // the variables that are set, but apply only to production
	load := func(environ []string, envFile ...string) (cfg *config.Config, warnings []config.Warning, err error) {
		cfg, ignored, warnings, err = config.LoadDevelopment(environ, envFile...)
		return cfg, warnings, err
	}
	if err := p.loadConfig(load); err != nil {
		return err
	}
	app.TuneMemory(p.cfg, p.log)
	v := readVersion()
	options := dev.Options{Ignored: ignored, Stdout: p.dataOutput(), Log: p.log, Version: v.Version, Commit: v.Commit}
	return dev.Run(cmd.Context(), p.stop, p.parts, options)
}
