package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/debezium/connectconfig"
)

type importOptions struct {
	importInput
	out                               string // the path of the env file to write
	prepare, apply, back              bool
	offset, offsetsTopic, offsetsFile string // in order of precedence
}

// importInput is what import-debezium converts.
type importInput struct {
	file         string   // the connector's configuration
	connector    string   // --connector: which one to convert, if the file has several
	workerConfig string   // --worker-config: the file of the Kafka Connect worker
	set          []string // --set: OPTION=VALUE overrides
	resolve      bool     // --resolve: fill in placeholders from the environment and from files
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
	return transfer{process: p, imported: imported, options: o}.run(ctx)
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

// refuseImport returns the error for unsupported options. It logs only the warnings about ignored input, which may
// explain the refusal. The other warnings are logged once an import succeeds.
func (p *process) refuseImport(imported *debezium.Import, o importOptions) error {
	p.logNotes("import", imported.InputWarnings)
	var options fault.Advice
	for _, n := range imported.Unsupported {
		options.Details = append(options.Details, n.Option+" "+n.Reason+".")
	}
	command := o.command()
	if o.out != "" {
		command += " --out " + cmdline.ShellQuote(o.out)
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "the connector has unsupported options", options,
		fault.Run("Add the flags that each option needs to this command:", command),
		fault.Do("Or resolve its OUTBOXD_UNRESOLVED_ line in the env file. Until then outboxd does not start with that file."))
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
	env := " --env-file " + cmdline.ShellQuote(cmp.Or(o.out, "outboxd.env"))
	next := fault.Run("Converted. To test the settings while the connector runs:", "outboxd check"+env)
	if imported.Kind != "postgres" { // only Postgres has a position without a checkpoint, in its slot
		next = fault.Join(next, fault.Do("Its result mysql.first_start fails until --apply has saved a checkpoint."))
	}
	next = fault.Join(next,
		fault.Run("To switch, stop the connector, take over its position, and start outboxd:",
			o.command()+env+" --apply", "outboxd run"+env))
	fmt.Fprint(escaped(p.stderr), display.Format(next.Fix))
}

func (p *process) logNotes(kind string, notes []debezium.Note) {
	for _, n := range notes {
		p.log.Warn(kind, zap.String("option", n.Option), zap.String("found", n.Reason))
	}
}

const stdinPath = "-"

// conversionSeconds limits the time for a conversion. An input can obey each limit on size and still be slow to
// convert, if it is near several of them.
const conversionSeconds = 10

// convertConnector reads and translates the input. Every error but an interruption is a usage error.
func (p *process) convertConnector(ctx context.Context, o importInput) (*debezium.Import, error) {
	in, err := abandonable(ctx, func() (*debezium.Input, error) { return p.readImportInput(o) })
	if err != nil {
		return nil, err
	}

	tooSlow := connectconfig.LimitError("seconds to convert", conversionSeconds)
	limited, cancel := context.WithTimeoutCause(ctx, conversionSeconds*time.Second, tooSlow)
	defer cancel()
	imported, err := abandonable(limited, func() (*debezium.Import, error) { return debezium.Convert(*in) })
	switch {
	case err == nil:
		return imported, nil
	case errors.Is(err, context.Canceled):
		return nil, err
	case errors.As(err, new(*connectconfig.AmbiguousError)):
		return nil, usageError("import-debezium: %s: %v; choose one with --connector NAME", o.file, err)
	}
	return nil, usageError("import-debezium: %s: %v", o.file, err)
}

// abandonable runs work that cannot be cancelled. If ctx ends first, the work continues until the process exits.
func abandonable[T any](ctx context.Context, work func() (*T, error)) (*T, error) {
	var result *T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = work()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (p *process) readImportInput(o importInput) (*debezium.Input, error) {
	switch {
	case o.file == "":
		return nil, usageError("import-debezium: FILE is required: the connector's configuration, or - for stdin")
	case o.file == stdinPath && o.workerConfig == stdinPath:
		return nil, usageError("import-debezium: FILE and --worker-config cannot both be stdin")
	}
	in := debezium.Input{Name: o.connector}
	for _, assignment := range o.set {
		option, value, ok := strings.Cut(assignment, "=")
		if !ok || strings.TrimSpace(option) == "" {
			return nil, usageError("import-debezium: --set takes OPTION=VALUE")
		}
		in.Set = append(in.Set, debezium.Setting{Name: option, Value: value})
	}
	var err error
	in.Connector, err = p.readFileOrStdin(o.file)
	if err != nil {
		return nil, usageError("import-debezium: %v", err)
	}
	if o.workerConfig != "" {
		in.Worker, err = p.readFileOrStdin(o.workerConfig)
		if err != nil {
			return nil, usageError("import-debezium: --worker-config: %v", err)
		}
	}
	if o.resolve {
		in.Resolver = &debezium.Resolver{
			Environ:  p.environ,
			ReadFile: func(path string) ([]byte, error) { return boundedfile.Read(path, boundedfile.Config) },
		}
	}
	return &in, nil
}

func (p *process) readFileOrStdin(path string) ([]byte, error) {
	if path != stdinPath {
		return boundedfile.Read(path, boundedfile.Config)
	}
	data, err := io.ReadAll(io.LimitReader(p.stdin, boundedfile.Config.Bytes()+1))
	if err != nil {
		return nil, fmt.Errorf("read stdin: %w", err)
	}
	if int64(len(data)) > boundedfile.Config.Bytes() {
		return nil, fmt.Errorf("read stdin: %w; the limit is %d MiB", boundedfile.ErrTooLarge, boundedfile.Config)
	}
	return data, nil
}

// mayBeSecret matches a --set assignment whose value must not be printed. importInput.command leaves those out. The
// commands that outboxd suggests work without them, since the env file has their values.
var mayBeSecret = regexp.MustCompile(`(?i)^[^=]*(password|secret|token|jaas|user\.info|url|ssl)[^=]*=`)

// command returns the command line that converts the same input, quoted for a shell.
func (o importInput) command() string {
	words := []string{"outboxd import-debezium", cmdline.ShellQuote(o.file)}
	if o.connector != "" {
		words = append(words, "--connector", cmdline.ShellQuote(o.connector))
	}
	if o.workerConfig != "" {
		words = append(words, "--worker-config", cmdline.ShellQuote(o.workerConfig))
	}
	for _, assignment := range o.set {
		if !mayBeSecret.MatchString(assignment) {
			words = append(words, "--set", cmdline.ShellQuote(assignment))
		}
	}
	if o.resolve {
		words = append(words, "--resolve")
	}
	return strings.Join(words, " ")
}
