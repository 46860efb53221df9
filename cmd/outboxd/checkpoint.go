package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
)

func newCheckpointCommand(p *process) *cobra.Command {
	show := newCheckpointShowCommand(p)
	cmd := &cobra.Command{Use: "checkpoint", Short: "Show, set, copy or delete the checkpoint", Example: show.Example}
	cmd.AddCommand(show, newCheckpointSetCommand(p), newCheckpointCopyCommand(p), newCheckpointDeleteCommand(p))
	return cmd
}

func newCheckpointShowCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show",
		Short:   "Print the checkpoint",
		Example: `  outboxd checkpoint show`,
		RunE:    p.withConfig(p.showCheckpoint),
	}
	p.addJSONFlag(cmd)
	return cmd
}

func newCheckpointSetCommand(p *process) *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "set --to POSITION",
		Short: "Set the position at which the connector resumes",
		Long: `Set the position at which the connector resumes. Events committed before it
will not be published. Every instance must be stopped.

POSITION is the encoded position that "checkpoint show" prints, or:
- for Postgres: an LSN, "slot" or "current"
- for MySQL with GTIDs: a GTID set or "oldest"
- for MySQL without GTIDs, and MariaDB: FILE:OFFSET or "oldest"

On MySQL and MariaDB, "current" keeps the position, and converts a file and
offset to GTIDs if those were enabled after the first start.`,
		Example: `  outboxd checkpoint set --to 0/16B3748 --reason 'skip a malformed message'
  outboxd checkpoint set --to binlog.000042:4`,
		PreRunE: requireFlag(&to, "checkpoint set: --to POSITION is required"),
		RunE:    p.withConfig(func(ctx context.Context, _ string) error { return p.setCheckpoint(ctx, to) }),
	}
	cmd.Flags().StringVar(&to, "to", "", "the new `POSITION`")
	p.addChangeFlags(cmd)
	return cmd
}

func newCheckpointCopyCommand(p *process) *cobra.Command {
	var from, to string
	cmd := &cobra.Command{
		Use:   "copy [--from STORE] [--to STORE]",
		Short: "Copy the checkpoint to another store",
		Example: `  outboxd checkpoint copy --to kafka:outboxd.checkpoints
  outboxd checkpoint copy --from file:move.checkpoint`,
		PreRunE: func(*cobra.Command, []string) error {
			if from == "" && to == "" {
				return usageError("checkpoint copy: --to kafka:TOPIC or --to file:PATH is required")
			}
			return nil
		},
		RunE: p.withConfig(func(ctx context.Context, _ string) error { return p.copyCheckpoint(ctx, from, to) }),
	}
	cmd.Flags().StringVar(&from, "from", "", "the `STORE` to copy from (default OUTBOXD_CHECKPOINT)")
	cmd.Flags().StringVar(&to, "to", "",
		"the destination `STORE`: kafka:TOPIC or file:PATH; with --from, the default is OUTBOXD_CHECKPOINT")
	p.addChangeFlags(cmd)
	cmd.Flag("yes").Usage = "do not prompt, and overwrite a different checkpoint in the destination"
	return cmd
}

func newCheckpointDeleteCommand(p *process) *cobra.Command {
	var parked bool
	cmd := &cobra.Command{
		Use:     "delete",
		Short:   "Delete the checkpoint, so that the next start is a first start",
		Example: `  outboxd checkpoint delete --reason 'database was recreated'`,
		RunE:    p.withConfig(func(ctx context.Context, _ string) error { return p.deleteCheckpoint(ctx, parked) }),
	}
	cmd.Flags().BoolVar(&parked, "parked", false,
		"also delete the parked entries; their events stay in the dead-letter topic")
	p.addChangeFlags(cmd)
	return cmd
}

func (p *process) showCheckpoint(ctx context.Context, _ string) error {
	c, saved, err := ops.ShowCheckpoint(ctx, p.parts, p.log)
	if err != nil {
		return err
	}
	store := p.cfg.Checkpoint.String()
	if !saved {
		return p.printResult(nil, fmt.Sprintf("no checkpoint has been saved in %s\n", store))
	}
	return p.printResult(checkpointJSON(c, store), checkpointText(c, store))
}

func (p *process) setCheckpoint(ctx context.Context, position string) error {
	question := fmt.Sprintf("Resume %q from %s? Events committed before that position will not be published.",
		p.cfg.Name, position)
	if position == "current" && p.cfg.Source.MySQL() {
		question = fmt.Sprintf("Convert the position of %q to GTIDs, if the server has them? No event is skipped.",
			p.cfg.Name)
	}
	if err := p.requireConfirmation("checkpoint set", question); err != nil {
		return err
	}
	c, err := p.editor(p.reason).SetCheckpoint(ctx, position)
	if err != nil {
		return err
	}
	store := p.cfg.Checkpoint.String()
	return p.printResult(checkpointJSON(c, store), checkpointText(c, store))
}

// withStoreFlag returns the configuration with store, the value of --from or --to, as its checkpoint store. If store is
// "", it returns the configuration unchanged.
func (p *process) withStoreFlag(flag, store string) (*config.Config, error) {
	if store == "" {
		return p.cfg, nil
	}
	c, err := p.cfg.WithCheckpoint(store)
	if err != nil {
		return nil, usageError("checkpoint copy: %s %s %v", flag, store, err)
	}
	return c, nil
}

func (p *process) copyCheckpoint(ctx context.Context, origin, destination string) error {
	from, err := p.withStoreFlag("--from", origin)
	if err != nil {
		return err
	}
	to, err := p.withStoreFlag("--to", destination)
	if err != nil {
		return err
	}
	store := to.Checkpoint.String()

	// Only --yes allows overwriting a different checkpoint. Any other copy is harmless, so a script, which has no
	// terminal, may make it without confirmation.
	if !p.yes && p.stdinTerminal {
		question := fmt.Sprintf("Copy the checkpoint of %q from %s to %s?", p.cfg.Name, from.Checkpoint, store)
		if err := p.prompt(question); err != nil {
			return err
		}
	}

	editor := p.editor(p.reason)
	editor.Parts = p.parts.For(from)
	c, copied, err := editor.CopyCheckpoint(ctx, p.parts.For(to), p.yes)
	if err != nil {
		return err
	}

	outcome := fmt.Sprintf("Copied the checkpoint from %s to %s.", from.Checkpoint, store)
	if !copied {
		outcome = fmt.Sprintf("The checkpoint is already in %s.", store)
	}
	next := p.addEnvFile(stepAfterCopy(p.cfg.Checkpoint, to.Checkpoint, len(c.Parked) > 0))
	return p.printResult(checkpointJSON(c, store), outcome+"\n"+display.Format(next.Fix))
}

// stepAfterCopy says how to go on with a copy of the checkpoint. A copy from Kafka to a file is the export of a move to
// another cluster, which keeps the configured store.
func stepAfterCopy(configured, written config.Checkpoint, anyParked bool) fault.Advice {
	isExport := configured.Topic != "" && written.Topic == ""
	switch {
	case written.String() == configured.String():
		return fault.Do("Start the connector with these settings, and never again with the earlier ones, whose checkpoint goes out of date.")
	case isExport && anyParked:
		return fault.Do("Do not move to another Kafka cluster yet, because the parked events would stay behind. Delete the file, start the connector, and release or drop them first.")
	case isExport:
		return fault.Join(
			fault.Run("To move to another Kafka cluster, keep every instance stopped. Put its brokers into OUTBOXD_KAFKA_BROKERS, create the topics there with `outboxd setup --topics`, and import the file:",
				"outboxd checkpoint copy --from "+cmdline.ShellWord(written.String())),
			fault.Do("The earlier events stay in this cluster, so each consumer must finish its topics here first."))
	}
	return fault.Do("Set %s for the next start. The earlier checkpoint is kept, and goes out of date.", cmdline.Setting("OUTBOXD_CHECKPOINT", written.String()))
}

func (p *process) deleteCheckpoint(ctx context.Context, parked bool) error {
	object := "checkpoint"
	if parked {
		object = "checkpoint and the parked entries"
	}
	question := fmt.Sprintf("Delete the %s of %q in %s? The next start will be a first start.",
		object, p.cfg.Name, p.cfg.Checkpoint)
	if err := p.requireConfirmation("checkpoint delete", question); err != nil {
		return err
	}
	if err := p.editor(p.reason).DeleteCheckpoint(ctx, parked); err != nil {
		return err
	}
	result := map[string]any{"name": p.cfg.Name, "store": p.cfg.Checkpoint.String(), "deleted": true}
	return p.printResult(result, fmt.Sprintf("deleted the checkpoint of %q\n", p.cfg.Name))
}
