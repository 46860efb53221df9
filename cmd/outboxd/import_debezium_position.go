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
	"github.com/outboxd/outboxd/internal/wiring"
)

// transfer moves the position between a Debezium connector and outboxd, for --prepare, --apply or --back. Debezium's
// position is its offset: Kafka Connect's record of how far the connector has published.
type transfer struct {
	*process
	imported *debezium.Import
	options  importOptions
}

func (t transfer) run(ctx context.Context) error {
	if err := t.loadRunConfig(); err != nil {
		return err
	}
	// If the connector's prefix was a placeholder such as ${PREFIX}, the operator may have filled it in.
	t.imported.TopicPrefix = cmp.Or(t.imported.TopicPrefix, t.cfg.TopicPrefix)
	t.enableAuditLog()

	switch {
	case t.options.prepare, t.needsNewSlot(): // cutOver handles all three flags if the connector's slot is replaced
		return t.cutOver(ctx)
	case t.options.back:
		return t.printOffsetRequest(ctx, t.editor(""))
	}
	return t.applyOffset(ctx)
}

// loadRunConfig sets t.cfg to the configuration that `outboxd run` would use. The imported settings stand in for a
// missing --env-file. Warnings are logged even if the configuration is invalid.
func (t transfer) loadRunConfig() error {
	defaults, err := t.readEnvFile()
	if err != nil {
		return err
	}
	if t.envFile == "" {
		for _, s := range t.imported.Settings {
			defaults = append(defaults, s.Name+"="+s.Value)
		}
	}
	cfg, warnings, err := config.Load(t.environ, defaults...)
	t.cfg, t.parts = cfg, wiring.New(cfg)
	t.logWarnings(t.envFileWarnings)
	t.logWarnings(warnings)
	return err
}

// applyOffset runs --apply. It saves the connector's offset as outboxd's checkpoint.
func (t transfer) applyOffset(ctx context.Context) error {
	if err := migrate.AwaitStopped(ctx, t.parts, t.log); err != nil { // it saves its last offset as it stops
		return err
	}
	position, duplicates, err := t.debeziumPosition(ctx)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Resume %q from %s? The Debezium connector must be stopped. Expected duplicates: %s.",
		t.cfg.Name, position, duplicates)
	if err := t.confirmApply(question); err != nil {
		return err
	}
	c, err := t.editor("import-debezium").TakeOver(ctx, position)
	if err != nil {
		return err
	}
	return t.print(checkpointText(c, t.cfg.Checkpoint.String()) + "expected duplicates: " + duplicates + "\n")
}

// printOffsetRequest runs --back, for a return to Debezium. It prints outboxd's position as a request to Kafka Connect
// that sets the connector's offset.
func (t transfer) printOffsetRequest(ctx context.Context, editor ops.Editor) error {
	offset, err := migrate.CheckpointOffset(ctx, editor)
	if err != nil {
		return err
	}
	return t.printJSON(offset.PatchRequest(t.imported.TopicPrefix))
}

// confirmApply asks for confirmation of --apply. A warning about a shared slot is logged instead of being part of the
// question, so that it also appears with --yes.
func (t transfer) confirmApply(question string) error {
	if warning := t.imported.SharedSlotWarning(t.cfg.Tables); warning != "" {
		t.logNotes("import", []debezium.Note{{Option: debezium.TableListOption, Reason: warning}})
	}
	return t.requireConfirmation("import-debezium --apply", question)
}

// debeziumPosition returns the connector's position and a description of the events that will be published twice.
func (t transfer) debeziumPosition(ctx context.Context) (position, duplicates string, err error) {
	stored, err := t.readOffset(ctx)
	if f := fault.As(err); f != nil && t.imported.Kind == "postgres" {
		// The offset is unavailable, but the slot is enough: Debezium confirms it only up to what it has published.
		duplicates = "everything committed since the slot was last confirmed. That is the last transaction Debezium published, or more if it did not stop cleanly or does not advance the slot (lsn.flush.mode=manual, flush.lsn.source=false). The slot was not compared with the connector's offset: " + f.Summary()
		return debezium.SlotPosition, duplicates, nil
	}
	if err != nil {
		return "", "", err
	}

	offset, position, err := t.parseOffset(stored)
	if err != nil {
		return "", "", err
	}
	if t.imported.DriverAdvancesSlot { // the slot may be past the offset, with no events between the two
		position = debezium.SlotPosition
	}
	lag, err := migrate.SlotLag(ctx, t.parts, offset, t.log)
	if err != nil {
		return "", "", err
	}
	return position, offset.DescribeDuplicates(lag), nil
}

// parseOffset returns a stored offset and the position that it stands for. Its error is a usage error.
func (t transfer) parseOffset(stored []byte) (debezium.Offset, string, error) {
	offset, err := debezium.ParseOffset(stored)
	if err != nil {
		return debezium.Offset{}, "", usageError("import-debezium: %v", err)
	}
	position, err := offset.Position(t.imported.Kind)
	if err != nil {
		return debezium.Offset{}, "", usageError("import-debezium: %v", err)
	}
	return offset, position, nil
}

// readOffset returns the connector's offset from --offset, from Debezium Server's file or from Kafka Connect's topic.
func (t transfer) readOffset(ctx context.Context) ([]byte, error) {
	file := cmp.Or(t.options.offsetsFile, t.imported.OffsetsFile)
	switch {
	case t.options.offset != "":
		return []byte(t.options.offset), nil
	case file != "" && t.options.offsetsTopic == "":
		return migrate.FileOffset(file, t.imported.Name, t.imported.TopicPrefix)
	}
	topic := cmp.Or(t.options.offsetsTopic, t.imported.OffsetsTopic, "connect-offsets")
	return migrate.TopicOffset(ctx, t.parts, topic, t.imported.Name, t.imported.TopicPrefix)
}

// needsNewSlot reports whether outboxd replaces the connector's slot by another. It does not if the operator has
// configured the connector's own slot, which must then be reused and never dropped.
func (t transfer) needsNewSlot() bool {
	return t.imported.Cutover != nil && t.imported.Cutover.Slot != t.cfg.Postgres.Slot
}

// cutOver runs --prepare, --apply or --back for a connector whose slot outboxd cannot read, because its plugin is not
// pgoutput.
//
// --prepare creates a second slot while the connector still runs. Once the connector has stopped, --apply saves a
// checkpoint for the new slot and drops the old one. See migrate.Cutover.
func (t transfer) cutOver(ctx context.Context) error {
	if !t.needsNewSlot() {
		return usageError("import-debezium: --prepare is only for a Postgres connector whose plugin.name is not pgoutput, and whose slot.name differs from OUTBOXD_POSTGRES_SLOT; otherwise stop the connector and use --apply")
	}
	if !t.options.back { // going back drops no slot
		if err := t.imported.CheckSlotUnshared(t.cfg.Tables); err != nil {
			return err
		}
	}
	cutover, err := migrate.NewCutover(t.editor("import-debezium"), t.imported.Cutover.Slot)
	if err != nil {
		return err
	}

	switch {
	case t.options.prepare:
		return t.prepareCutover(ctx, cutover)
	case t.options.back:
		if err := cutover.CheckRollback(ctx); err != nil {
			return err
		}
		return t.printOffsetRequest(ctx, cutover.Editor)
	}
	return t.applyCutover(ctx, cutover)
}

func (t transfer) prepareCutover(ctx context.Context, cutover *migrate.Cutover) error {
	lines, err := cutover.Prepare(ctx)
	if err != nil {
		return err
	}
	const nextStep = "\nThe new slot retains WAL from now on. Let the connector catch up, stop it, and run this command with --apply instead of --prepare.\n"
	return t.print(strings.Join(lines, "\n") + nextStep)
}

// applyCutover runs --apply. It chooses the LSN to resume from, asks the operator, saves the checkpoint, and drops the
// connector's slot.
//
// The best source of that LSN is the connector's offset. If the offset cannot be found, the position of the connector's
// slot is used instead. That lags behind, so more events are published twice.
func (t transfer) applyCutover(ctx context.Context, cutover *migrate.Cutover) error {
	var offset debezium.Offset
	var duplicates string // describes the events that will be published twice
	stored, err := t.readOffset(ctx)
	offsetFault := fault.As(err) // why the offset is unknown, or nil
	switch {
	case offsetFault != nil:
		// The connector confirms its slot only up to what it has published, so resuming from there loses nothing.
		duplicates = "everything committed since the connector last confirmed its slot, because its offset is unknown: " + offsetFault.Summary()
	case err != nil:
		return err
	default:
		offset, _, err = t.parseOffset(stored)
		if err != nil {
			return err
		}
		const slotLag = 0 // the cutover resumes from the offset, so the old slot's lag does not count
		duplicates = offset.DescribeDuplicates(slotLag)
	}

	lsn, mayDuplicate, err := cutover.Plan(ctx, offset, t.imported.DriverAdvancesSlot)
	if err != nil {
		return addOffsetAdvice(err, offsetFault)
	}
	if !mayDuplicate {
		duplicates = "none, unless the connector did not stop cleanly"
	}

	slot := t.imported.Cutover.Slot
	question := fmt.Sprintf("Resume %q from %s, and drop the connector's slot %q? Expected duplicates: %s.",
		t.cfg.Name, lsn, slot, duplicates)
	if err := t.confirmApply(question); err != nil {
		return err
	}
	saved, err := cutover.Apply(ctx, lsn)
	if err != nil {
		return err
	}
	return t.print(fmt.Sprintf("%sexpected duplicates: %s\nslot %q dropped; do not resume the connector with its present configuration\n",
		checkpointText(saved, t.cfg.Checkpoint.String()), duplicates, slot))
}

// addOffsetAdvice returns planErr, an error of Cutover.Plan. If the plan failed as unfinished and had only the slot to
// go by, the offset might have helped, so the error's fix is extended by how to supply it. offsetFault is why the
// offset is unknown, or nil if it is known.
func addOffsetAdvice(planErr error, offsetFault *fault.Error) error {
	f := fault.As(planErr) // points into planErr
	if f != nil && f.Code == fault.CodeUnfinished && offsetFault != nil {
		f.Add(
			fault.Do("Its offset would be more precise than its slot, but %s.", offsetFault.Summary()),
			offsetFault.Fix.Advice())
	}
	return planErr
}
