package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
)

type importOptions struct {
	importInput
	out                               string // the path of the env file to write
	prepare, apply, back              bool
	offset, offsetsTopic, offsetsFile string // in order of precedence
}

func newImportDebeziumCommand(p *process) *cobra.Command {
	var o importOptions
	cmd := &cobra.Command{
		Use:   "import-debezium FILE",
		Short: "Convert a Debezium connector's configuration and offset",
		Long: `Convert a Debezium connector's configuration to an env file and, with --apply,
its offset to a checkpoint. FILE is the connector's JSON or properties, a Strimzi
resource, a script that registers it, the configuration of Debezium Server, or -
for stdin. Nothing in it is executed. Changes of behavior are listed on stderr.`,
		Example: `  outboxd import-debezium connector.json --worker-config compose.yaml --out outboxd.env
  outboxd import-debezium connector.json --env-file outboxd.env --apply
  outboxd import-debezium connector.json --env-file outboxd.env --back`,
		Args: maxArgs(1),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := p.untilSignal(cmd.Context())
			defer cancel()
			o.file = cmd.Flags().Arg(0)
			return p.importDebezium(ctx, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.out, "out", "", "write the env file to `FILE`, with mode 0600, instead of stdout")
	f.StringVar(&o.workerConfig, "worker-config", "",
		"take converters, brokers and Kafka security from the Connect worker's `FILE`")
	f.StringArrayVar(&o.set, "set", nil,
		"override an option of the connector or worker with `OPTION=VALUE`, or remove it with OPTION=; repeatable")
	f.BoolVar(&o.resolve, "resolve", false,
		"resolve placeholders such as ${DB_NAME} and ${file:PATH:KEY} from this environment and its files")
	f.StringVar(&o.connector, "connector", "", "`NAME` of the connector to take from a file with several")
	f.BoolVar(&o.prepare, "prepare", false,
		"create the pgoutput slot for a connector that uses another plugin; leave the connector running")
	f.BoolVar(&o.apply, "apply", false,
		"save the connector's offset as the checkpoint, and drop its slot if --prepare replaced it; stop the connector first")
	f.StringVar(&o.offset, "offset", "", "use this offset, in `JSON`, instead of the stored one")
	f.StringVar(&o.offsetsTopic, "offsets-topic", "",
		"Kafka Connect's offsets `TOPIC` (default: the connector's or the worker's, or connect-offsets)")
	f.StringVar(&o.offsetsFile, "offsets-file", "", "Debezium Server's offsets `FILE` (default: from its properties)")
	f.BoolVar(&o.back, "back", false,
		"print outboxd's position as the body of Kafka Connect's PATCH /connectors/NAME/offsets")
	p.addYesFlag(cmd)
	return cmd
}

// importDebezium converts the connector's configuration. With --prepare, --apply or --back it then goes on to transfer
// the position between the connector and outboxd.
func (p *process) importDebezium(ctx context.Context, o importOptions) error {
	movesPosition := o.apply || o.back
	if o.prepare && movesPosition {
		return usageError("import-debezium: --prepare cannot be combined with --apply or --back")
	}
	imported, err := p.convertConnector(ctx, o.importInput)
	if err != nil {
		return err
	}

	convertOnly := !o.prepare && !movesPosition
	if o.out != "" {
		err = writePrivate(o.out, []byte(imported.EnvFile()))
	} else if convertOnly {
		_, err = fmt.Fprint(p.dataOutput(), imported.EnvFile())
	}
	if err != nil {
		return fmt.Errorf("write the env file: %w", err)
	}

	// An --env-file replaces the imported settings. The operator has then decided what to do about the unsupported
	// options, so they no longer stop the import.
	if len(imported.Unsupported) > 0 && p.envFile == "" {
		return p.refuseImport(imported, o)
	}
	if convertOnly {
		p.reportConversion(imported, o)
		return nil
	}
	if p.envFile == "" {
		p.logNotes("import", imported.Warnings)
	}
	return p.transferPosition(ctx, imported, o)
}

// transferPosition runs --prepare, --apply or --back.
func (p *process) transferPosition(ctx context.Context, imported *debezium.Import, o importOptions) error {
	if err := p.loadImportedConfig(imported); err != nil {
		return err
	}
	// If the connector's prefix was a placeholder such as ${PREFIX}, the operator may have filled it in.
	imported.TopicPrefix = cmp.Or(imported.TopicPrefix, p.cfg.TopicPrefix)
	p.enableAuditLog()

	switch {
	case o.prepare, p.needsNewSlot(imported): // cutOver handles all three flags if the connector's slot is replaced
		return p.cutOver(ctx, imported, o)
	case o.back:
		const noAuditReason = ""
		return p.printOffsetRequest(ctx, p.editor(noAuditReason), imported)
	}
	return p.applyOffset(ctx, imported, o)
}

// writePrivate writes a file with mode 0600, even if it exists with another mode.
func writePrivate(path string, data []byte) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // not /dev/stdout
		if err := os.Chmod(path, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(path, data, 0o600)
}

// loadImportedConfig sets p.cfg to the configuration that `outboxd run` would use. The imported settings stand in for a
// missing --env-file. Warnings are logged even if the configuration is invalid.
func (p *process) loadImportedConfig(imported *debezium.Import) error {
	defaults, err := p.readEnvFile()
	if err != nil {
		return err
	}
	if p.envFile == "" {
		for _, s := range imported.Settings {
			defaults = append(defaults, s.Name+"="+s.Value)
		}
	}
	cfg, warnings, err := config.Load(p.environ, defaults...)
	p.cfg = cfg
	p.logWarnings(p.envFileWarnings)
	p.logWarnings(warnings)
	return err
}
