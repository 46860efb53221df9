package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/debezium/migrate"
	"github.com/outboxd/outboxd/internal/ops"
)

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

// outboxd reads only Postgres slots that use the plugin pgoutput. A Debezium connector with another plugin is replaced
// by a cutover: --prepare creates a second slot while the connector still runs, and once the connector has stopped,
// --apply saves a checkpoint for the new slot and drops the old one. See migrate.Cutover.

// needsNewSlot reports whether outboxd replaces the connector's slot by another. It does not if the
// operator has configured the connector's own slot, which must then be reused and never dropped.
func (p *process) needsNewSlot(imported *debezium.Import) bool {
	return imported.Cutover != nil && imported.Cutover.Slot != p.cfg.Postgres.Slot
}

// cutOver runs import-debezium's --prepare, --apply or --back for a connector whose slot outboxd cannot read.
func (p *process) cutOver(ctx context.Context, imported *debezium.Import, o importOptions) error {
	if !p.needsNewSlot(imported) {
		return usageError("import-debezium: --prepare is only for a Postgres connector whose plugin.name is not pgoutput, and whose slot.name differs from OUTBOXD_POSTGRES_SLOT; otherwise stop the connector and use --apply")
	}
	if !o.back { // going back drops no slot
		if err := imported.CheckSlotUnshared(p.cfg.Tables); err != nil {
			return err
		}
	}
	cutover, err := migrate.NewCutover(p.editor("import-debezium"), imported.Cutover.Slot)
	if err != nil {
		return err
	}

	switch {
	case o.prepare:
		return p.prepareCutover(ctx, cutover)
	case o.back:
		if err := cutover.CheckRollback(ctx); err != nil {
			return err
		}
		return p.printOffsetRequest(ctx, cutover.Editor, imported)
	}
	return p.applyCutover(ctx, cutover, imported, o)
}

func (p *process) prepareCutover(ctx context.Context, cutover *migrate.Cutover) error {
	lines, err := cutover.Prepare(ctx)
	if err != nil {
		return err
	}
	const nextStep = "\nThe new slot retains WAL from now on. Let the connector catch up, stop it, and run this command with --apply instead of --prepare.\n"
	return p.print(strings.Join(lines, "\n") + nextStep)
}

// applyCutover runs --apply. It chooses the LSN to resume from, asks the operator, saves the checkpoint, and drops the
// connector's slot.
//
// The best source of that LSN is the connector's offset, its own record of what it has published. If the offset cannot
// be found, the position of the connector's slot is used instead. That lags behind, so more events are published twice.
func (p *process) applyCutover(
	ctx context.Context,
	cutover *migrate.Cutover,
	imported *debezium.Import,
	o importOptions,
) error {
	var offset debezium.Offset
	var duplicates string // describes the events that will be published twice
	stored, err := p.readOffset(ctx, imported, o)
	offsetFault := fault.As(err) // why the offset is unknown, or nil
	switch {
	case offsetFault != nil:
		// The connector confirms its slot only up to what it has published, so resuming from there loses nothing.
		duplicates = "everything committed since the connector last confirmed its slot, because its offset is unknown: " + offsetFault.Found
	case err != nil:
		return err
	default:
		offset, _, err = parseOffset(stored, imported)
		if err != nil {
			return err
		}
		const slotLag = 0 // the cutover resumes from the offset, so the old slot's lag does not count
		duplicates = offset.DescribeDuplicates(slotLag)
	}

	lsn, mayDuplicate, err := cutover.Plan(ctx, offset, imported.DriverAdvancesSlot)
	if err != nil {
		return addOffsetAdvice(err, offsetFault)
	}
	if !mayDuplicate {
		duplicates = "none, unless the connector did not stop cleanly"
	}

	slot := imported.Cutover.Slot
	question := fmt.Sprintf("Resume %q from %s, and drop the connector's slot %q? Expected duplicates: %s.",
		p.cfg.Name, lsn, slot, duplicates)
	if err := p.confirmApply(imported, question); err != nil {
		return err
	}
	saved, err := cutover.Apply(ctx, lsn)
	if err != nil {
		return err
	}
	return p.print(fmt.Sprintf("%sexpected duplicates: %s\n"+
		"slot %q dropped; do not resume the connector with its present configuration\n",
		checkpointText(saved, p.cfg.Checkpoint.String()), duplicates, slot))
}

// addOffsetAdvice returns planErr, an error of Cutover.Plan. If the plan failed as unfinished and had only the slot to
// go by, the offset might have helped, so the error's fix is extended by how to supply it. offsetFault is why the
// offset is unknown, or nil if it is known.
func addOffsetAdvice(planErr error, offsetFault *fault.Error) error {
	f := fault.As(planErr) // points into planErr
	unfinished := f != nil && f.Code == fault.CodeUnfinished
	if unfinished && offsetFault != nil {
		f.Fix += fmt.Sprintf(" Its offset would be more precise than its slot, but %s. %s",
			offsetFault.Found, offsetFault.Fix)
	}
	return planErr
}
