package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/boundedfile"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
)

// importCommand prints or writes the env file, and with --apply stores the place too.
func importCommand(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("import-debezium")
	out := f.String("out", "", "write the env file to `FILE`, for its owner alone, instead of the screen")
	apply := f.Bool("apply", false, "store the place the connector is at; it must be stopped")
	var at offsetPlace
	f.StringVar(&at.text, "offset", "", "its offset, as `JSON`, instead of what topic or file say")
	f.StringVar(&at.topic, "offsets-topic", "", "the `TOPIC` in which Kafka Connect keeps offsets; unset: the connector's own, or connect-offsets")
	f.StringVar(&at.file, "offsets-file", "", "the `FILE` in which Debezium Server keeps them; unset: what its properties say")
	yes := f.Bool("yes", false, "ask nothing")
	back := f.Bool("back", false, "print outboxd's place for the connector, as Kafka Connect's PATCH /connectors/NAME/offsets takes it")
	if len(args) > 0 && isHelp(args[0]) {
		return p.parse(f, args)
	}
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return misuse("import-debezium: give the FILE with the connector's JSON, or the properties of Debezium Server, before the flags")
	}
	if err := p.parse(f, args[1:]); err != nil {
		return err
	}
	text, err := boundedfile.Read(args[0], boundedfile.Config)
	if err != nil {
		return misuse("import-debezium: %v", err)
	}
	i, err := debezium.Read(text)
	if err != nil {
		return misuse("import-debezium: %s: %v", args[0], err)
	}
	if *out == "" && !*apply && !*back {
		_, err = fmt.Fprint(p.dataOutput(), i.EnvFile())
	} else if *out != "" {
		err = writePrivate(*out, []byte(i.EnvFile()))
	}
	if err != nil {
		return fmt.Errorf("write the env file: %w", err)
	}
	if len(i.Refused) > 0 && *envFile == "" { // else that file has what was decided about them
		names := make([]string, len(i.Refused))
		for n, r := range i.Refused {
			names[n] = r.Option + " " + r.Reason
		}
		return fault.Config(fault.CodeConfig, "Solve what is said of each, in the connector's file or in the env file.", nil, "options that can't be taken over: %s", strings.Join(names, "; "))
	}
	if !*apply && !*back {
		return nil
	}
	if err := loadImport(p, i, *envFile); err != nil {
		return err
	}
	p.loud()
	ctx, cancel := p.brief(ctx)
	defer cancel()
	if *back {
		return giveBack(ctx, p, i)
	}
	return applyImport(ctx, p, i, at, *yes)
}

// writePrivate writes a file for its owner alone, also over one that others could read.
func writePrivate(path string, data []byte) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // /dev/stdout stays as it is
		if err := os.Chmod(path, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(path, data, 0o600)
}

// loadImport takes what the environment and --env-file say before the connector's file, as run does.
func loadImport(p *process, i *debezium.Import, envFile string) error {
	var file []string
	if envFile != "" {
		var err error
		if file, err = config.ReadEnvFile(envFile); err != nil {
			return err
		}
	} else {
		for _, s := range i.Settings {
			file = append(file, s.Name+"="+s.Value)
		}
	}
	cfg, _, err := config.Load(p.environ, file...)
	p.cfg = cfg
	return err
}

func applyImport(ctx context.Context, p *process, i *debezium.Import, at offsetPlace, yes bool) error {
	place, repeats, err := debeziumPlace(ctx, p, i, at)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Let %q go on from %s? The connector must be stopped. What comes again: %s.", p.cfg.Name, place, repeats)
	if err := p.agreed(yes, "import-debezium --apply", question); err != nil {
		return err
	}
	c, err := app.SetCheckpoint(ctx, p.cfg, place, "import-debezium", p.log)
	if err != nil {
		return err
	}
	return p.print(checkpointText(c, true, p.cfg.Checkpoint.String()) + "repeats   " + repeats + "\n")
}

// offsetPlace is where a connector's offset is; the first that is set counts.
type offsetPlace struct{ text, file, topic string }

func (at offsetPlace) read(ctx context.Context, p *process, i *debezium.Import) ([]byte, error) {
	file := cmp.Or(at.file, i.OffsetsFile)
	switch {
	case at.text != "":
		return []byte(at.text), nil
	case file != "" && at.topic == "":
		return app.DebeziumFileOffset(file, i.Name, i.TopicPrefix)
	}
	return app.DebeziumOffset(ctx, p.cfg, cmp.Or(at.topic, i.OffsetsTopic, "connect-offsets"), i.Name, i.TopicPrefix)
}

// debeziumPlace finds where the connector is, and tells what comes again from there.
func debeziumPlace(ctx context.Context, p *process, i *debezium.Import, at offsetPlace) (place, repeats string, err error) {
	stored, err := at.read(ctx, p, i)
	if f := fault.As(err); f != nil && i.Kind == "postgres" { // its slot is enough
		return debezium.SlotPlace, "what was committed since the slot was last confirmed: the last transaction that Debezium published, and more if it was not stopped cleanly, or leaves the slot to others (lsn.flush.mode=manual, flush.lsn.source=false). The slot was not compared with the connector's offset: " + f.Found, nil
	}
	if err != nil {
		return "", "", err
	}
	o, err := debezium.ParseOffset(stored)
	if err == nil {
		place, err = o.Place(i.Kind)
	}
	if err != nil {
		return "", "", misuse("import-debezium: %v", err)
	}
	if i.DriverMoves {
		place = debezium.SlotPlace
	}
	behind, err := app.BehindDebezium(ctx, p.cfg, o, p.log)
	return place, o.Repeats(behind), err
}

// giveBack prints the place for Kafka Connect.
func giveBack(ctx context.Context, p *process, i *debezium.Import) error {
	o, err := app.OffsetForDebezium(ctx, p.cfg, p.log)
	if err != nil {
		return err
	}
	return p.printJSON(o.Request(i.TopicPrefix))
}
