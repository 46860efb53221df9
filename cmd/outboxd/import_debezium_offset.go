package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/debezium/migrate"
	"github.com/outboxd/outboxd/internal/ops"
)

// applyOffset runs import-debezium --apply. It saves the connector's offset, which is Kafka Connect's record of how far
// the connector has published, as outboxd's checkpoint.
func (p *process) applyOffset(ctx context.Context, imported *debezium.Import, o importOptions) error {
	position, duplicates, err := p.debeziumPosition(ctx, imported, o)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Resume %q from %s? The Debezium connector must be stopped. Expected duplicates: %s.",
		p.cfg.Name, position, duplicates)
	if err := p.confirmApply(imported, question); err != nil {
		return err
	}
	c, err := p.editor("import-debezium").TakeOver(ctx, position)
	if err != nil {
		return err
	}
	return p.print(checkpointText(c, p.cfg.Checkpoint.String()) + "expected duplicates: " + duplicates + "\n")
}

// printOffsetRequest runs import-debezium --back, for a return to Debezium. It prints outboxd's position as a request
// to Kafka Connect that sets the connector's offset.
func (p *process) printOffsetRequest(ctx context.Context, editor ops.Editor, imported *debezium.Import) error {
	offset, err := migrate.CheckpointOffset(ctx, editor)
	if err != nil {
		return err
	}
	return p.printJSON(offset.PatchRequest(imported.TopicPrefix))
}

// confirmApply asks for confirmation of --apply. A warning about a shared slot is logged instead of being part of the
// question, so that it also appears with --yes.
func (p *process) confirmApply(imported *debezium.Import, question string) error {
	if warning := imported.SharedSlotWarning(p.cfg.Tables); warning != "" {
		p.logNotes("import", []debezium.Note{{Option: debezium.TableListOption, Reason: warning}})
	}
	return p.requireConfirmation("import-debezium --apply", question)
}

// debeziumPosition returns the connector's position and a description of the events that will be published twice.
func (p *process) debeziumPosition(
	ctx context.Context,
	imported *debezium.Import,
	o importOptions,
) (position, duplicates string, err error) {
	stored, err := p.readOffset(ctx, imported, o)
	if f := fault.As(err); f != nil && imported.Kind == "postgres" {
		// The offset is unavailable, but the slot is enough: Debezium confirms it only up to what it has published.
		duplicates = "everything committed since the slot was last confirmed. " +
			"That is the last transaction Debezium published, or more if it did not stop cleanly or does not advance the slot (lsn.flush.mode=manual, flush.lsn.source=false). " +
			"The slot was not compared with the connector's offset: " + f.Found
		return debezium.SlotPosition, duplicates, nil
	}
	if err != nil {
		return "", "", err
	}

	offset, position, err := parseOffset(stored, imported)
	if err != nil {
		return "", "", err
	}
	if imported.DriverAdvancesSlot { // the slot may be past the offset, with no events between the two
		position = debezium.SlotPosition
	}
	lag, err := migrate.SlotLag(ctx, p.cfg, offset, p.log)
	if err != nil {
		return "", "", err
	}
	return position, offset.DescribeDuplicates(lag), nil
}

// parseOffset returns a stored offset and the position that it stands for. Its error is a usage error.
func parseOffset(stored []byte, imported *debezium.Import) (debezium.Offset, string, error) {
	offset, err := debezium.ParseOffset(stored)
	if err != nil {
		return debezium.Offset{}, "", usageError("import-debezium: %v", err)
	}
	position, err := offset.Position(imported.Kind)
	if err != nil {
		return debezium.Offset{}, "", usageError("import-debezium: %v", err)
	}
	return offset, position, nil
}

// readOffset returns the connector's offset from --offset, from Debezium Server's file or from Kafka Connect's topic.
func (p *process) readOffset(ctx context.Context, imported *debezium.Import, o importOptions) ([]byte, error) {
	file := cmp.Or(o.offsetsFile, imported.OffsetsFile)
	switch {
	case o.offset != "":
		return []byte(o.offset), nil
	case file != "" && o.offsetsTopic == "":
		return migrate.FileOffset(file, imported.Name, imported.TopicPrefix)
	}
	topic := cmp.Or(o.offsetsTopic, imported.OffsetsTopic, "connect-offsets")
	return migrate.TopicOffset(ctx, p.cfg, topic, imported.Name, imported.TopicPrefix)
}
