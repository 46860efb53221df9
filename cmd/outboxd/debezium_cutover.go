package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/debezium/migrate"
)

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
	if err := imported.CheckSlotUnshared(p.cfg.Tables); err != nil && !o.back {
		return err
	}
	cutover, err := migrate.NewCutover(p.editor("import-debezium"), imported.Cutover.Slot)
	if err != nil {
		return err
	}
	switch {
	case o.prepare:
		lines, err := cutover.Prepare(ctx)
		if err != nil {
			return err
		}
		return p.print(strings.Join(lines, "\n") + "\nThe new slot retains WAL from now on. Let the connector catch up, stop it, and run this command with --apply instead of --prepare.\n")
	case !o.back:
		return p.applyCutover(ctx, cutover, imported, o)
	}
	if err := cutover.CheckRollback(ctx); err != nil {
		return err
	}
	offset, err := migrate.CheckpointOffset(ctx, cutover.Editor)
	if err != nil {
		return err
	}
	return p.printJSON(offset.PatchRequest(imported.TopicPrefix))
}

func (p *process) applyCutover(ctx context.Context, cutover *migrate.Cutover, imported *debezium.Import, o importOptions) error {
	var offset debezium.Offset
	var duplicates string
	stored, err := p.readOffset(ctx, imported, o)
	unread := fault.As(err)
	switch {
	case unread != nil: // the connector's slot is a lower bound
		duplicates = "everything committed since the connector last confirmed its slot, because its offset is unknown: " + unread.Found
	case err != nil:
		return err
	default:
		offset, err = debezium.ParseOffset(stored)
		if err == nil {
			_, err = offset.Position(imported.Kind)
		}
		if err != nil {
			return usageError("import-debezium: %v", err)
		}
		duplicates = offset.DescribeDuplicates(0)
	}
	lsn, overlaps, err := cutover.Plan(ctx, offset, imported.DriverAdvancesSlot)
	if f := fault.As(err); f != nil && f.Code == fault.CodeUnfinished && unread != nil {
		f.Fix += fmt.Sprintf(" Its offset would be more precise than its slot, but %s. %s", unread.Found, unread.Fix)
	}
	if err != nil {
		return err
	}
	if !overlaps {
		duplicates = "none, unless the connector did not stop cleanly"
	}
	slot := imported.Cutover.Slot
	question := fmt.Sprintf("Resume %q from %s, and drop the connector's slot %q? Expected duplicates: %s.", p.cfg.Name, lsn, slot, duplicates)
	if err := p.confirmApply(imported, question); err != nil {
		return err
	}
	saved, err := cutover.Apply(ctx, lsn)
	if err != nil {
		return err
	}
	return p.print(fmt.Sprintf("%sexpected duplicates: %s\nslot %q dropped; do not resume the connector with its present configuration\n",
		checkpointText(saved, p.cfg.Checkpoint.String()), duplicates, slot))
}
