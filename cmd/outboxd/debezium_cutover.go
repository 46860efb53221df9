package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/debezium/migrate"
)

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
