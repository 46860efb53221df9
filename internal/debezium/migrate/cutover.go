package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/debezium"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
)

// Cutover replaces a Debezium connector whose slot outboxd cannot read, because it has another output plugin. The old
// slot is the one that the connector reads.
//
//  1. While the connector runs, Prepare creates a new slot for outboxd, which retains the WAL from then on.
//  2. The operator stops the connector.
//  3. Plan finds how far the connector has published.
//  4. Apply saves that position as outboxd's checkpoint, and drops the old slot.
//
// From step 1 to step 4 the checkpoint holds an unfinished cutover, from which `outboxd run` refuses to start.
type Cutover struct {
	ops.Editor
	handover postgres.Handover
}

// NewCutover returns the cutover from the connector that owns slot. It does not connect.
func NewCutover(e ops.Editor, slot string) (*Cutover, error) {
	if e.Parts.Source.MySQL() {
		return nil, fault.Config(fault.CodeConfig, "Correct OUTBOXD_SOURCE_URL.", nil,
			"the connector reads PostgreSQL, but the source is %s", e.Parts.Source.Scheme)
	}
	pg, err := e.Parts.NewPostgres(e.Log)
	if err != nil {
		return nil, err
	}
	return &Cutover{Editor: e, handover: postgres.Handover{Source: pg, Slot: slot}}, nil
}

// Prepare creates the publication, the internal topics and the new slot, and returns one line for each. It is
// idempotent.
func (c *Cutover) Prepare(ctx context.Context) (lines []string, err error) {
	if err := c.requireOldSlot(ctx, oldSlotFix); err != nil {
		return nil, err
	}
	lines, err = ops.Setup(ctx, c.Parts, ops.SetupOptions{}, c.Log)
	if err != nil {
		return lines, err
	}

	allowed := *c.Parts.Config
	allowed.AutoSetup = true // OUTBOXD_AUTO_SETUP restricts only run
	editor := ops.Editor{Parts: c.Parts.For(&allowed), Log: c.Log}
	err = editor.WithStore(ctx, func(ctx context.Context, db database.Database, s checkpoint.Store) error {
		created, err := c.createSlot(ctx, db, s)
		if err != nil {
			return err
		}
		if created {
			lines = append(lines, fmt.Sprintf("slot %q created", c.Parts.Postgres.Slot))
		} else {
			lines = append(lines, fmt.Sprintf("slot %q already exists", c.Parts.Postgres.Slot))
		}
		return nil
	})
	return lines, err
}

// createSlot creates the new slot, unless an earlier Prepare has completed.
//
// It saves the unfinished cutover twice: before it creates the slot, and afterwards with the slot's first position.
// Without the first save, a crash would leave a slot that `run` could adopt before the connector's position is taken
// over. See invariant I6 in package pipeline.
func (c *Cutover) createSlot(ctx context.Context, db database.Database, s checkpoint.Store) (created bool, err error) {
	saved, err := command.LoadCheckpoint(ctx, s, c.Parts.Config)
	noCheckpoint := errors.Is(err, checkpoint.ErrNone)
	if err != nil && !noCheckpoint {
		return false, err
	}
	if prepared := command.PreparedPosition(saved.Position); prepared != "" {
		// An earlier Prepare has created the slot. Only check that its position is still valid.
		return false, c.handover.Source.ValidatePosition(ctx, prepared)
	}
	if saved.Position != "" && saved.Position.Kind() != source.CutoverKind {
		return false, fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
			fmt.Sprintf("%q already has a checkpoint in %s", c.Parts.Name, c.Parts.Checkpoint),
			fault.Do("If `outboxd setup --start now` saved it, stop the connector and continue with --apply."),
			fault.Do("Otherwise check OUTBOXD_NAME and OUTBOXD_CHECKPOINT."))
	}

	if err := c.saveUnfinished(ctx, s, ""); err != nil {
		return false, err
	}

	// Begin creates the slot. Intended tells it that an interrupted attempt may have left one behind.
	first, err := db.Begin(ctx, database.First{Mode: source.StartNow, Intended: !noCheckpoint})
	if err != nil {
		return false, command.Unreachable(err, "the new slot was not created",
			"Creating it waits for all open transactions. Let them end, then run this command again.")
	}
	slot := fmt.Sprintf("slot %q", c.Parts.Postgres.Slot)
	command.Audit(c.Log, "import-debezium --prepare", slot, "absent", string(first), "")
	return true, c.saveUnfinished(ctx, s, first)
}

// saveUnfinished saves the unfinished cutover. first is the new slot's first position, or "" while there is no slot.
func (c *Cutover) saveUnfinished(ctx context.Context, s checkpoint.Store, first source.Position) error {
	position := source.Position(command.CutoverPrefix + url.QueryEscape(string(first)))
	unfinished := checkpoint.Checkpoint{Name: c.Parts.Name, Position: position, SavedAt: time.Now().UTC()}
	if err := s.Save(ctx, unfinished); err != nil {
		return fmt.Errorf("save the intent: %w", err)
	}
	return nil
}

// Plan returns the LSN to resume from, and whether the connector may have published events after it.
// It changes nothing. offset is the stopped connector's; if it is zero, the position of the connector's slot is used.
// driverAdvancesSlot means that Debezium's driver confirms WAL without events, so that the slot may be past the offset.
func (c *Cutover) Plan(ctx context.Context, offset debezium.Offset, driverAdvancesSlot bool) (lsn string, overlaps bool, err error) {
	if err := c.requireOldSlot(ctx, oldSlotFix); err != nil {
		return "", false, err
	}
	saved, _, err := ops.ShowCheckpoint(ctx, c.Parts, c.Log)
	if err != nil {
		return "", false, err
	}

	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	// Validate the position that Prepare saved: the publication must not have changed since.
	if first := command.PreparedPosition(saved.Position); first != "" {
		if err := c.handover.Source.ValidatePosition(ctx, first); err != nil {
			return "", false, command.DatabaseError(err)
		}
	}

	lsn, overlaps, err = c.handover.Start(ctx, postgres.ReaderProgress{
		Published:      max(offset.LSN, offset.LSNCommit),
		TrustSlot:      driverAdvancesSlot,
		XID:            uint32(offset.TxID),
		Change:         offset.LSN,
		ChangeIsInsert: offset.Message == "INSERT",
	})
	// An ordinary checkpoint may mean that an earlier Apply saved its position and failed to drop the old slot.
	isOrdinary := saved.Position != "" && saved.Position.Unfinished() == nil
	if isOrdinary && fault.Is(err, fault.CodeUnfinished) {
		f := fault.As(err)
		f.SetFix(
			fault.Do("If outboxd has already taken over, only drop slot %q. Otherwise:", c.handover.Slot),
			f.Fix.Advice())
	}
	return lsn, overlaps, command.DatabaseError(err)
}

// Apply saves the LSN that Plan returned as the checkpoint, and then drops the connector's slot.
func (c *Cutover) Apply(ctx context.Context, lsn string) (checkpoint.Checkpoint, error) {
	saved, err := c.TakeOver(ctx, lsn)
	if err != nil {
		return saved, err
	}
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	if err := c.handover.DropSlot(ctx); err != nil {
		return saved, err
	}
	command.Audit(c.Log, "import-debezium --apply", fmt.Sprintf("slot %q", c.handover.Slot), "present", "dropped", "")
	return saved, nil
}

// CheckRollback fails if the connector cannot resume with its present configuration. Debezium would create its slot
// again at the end of the WAL, and skip the events up to there.
func (c *Cutover) CheckRollback(ctx context.Context) error {
	names := c.Parts.Postgres
	return c.requireOldSlot(ctx, fault.Join(
		fault.Do("Do not resume the connector as it is: it would skip events."),
		fault.Do("Set plugin.name=pgoutput, slot.name=%s, publication.name=%s and publication.autocreate.mode=disabled in its configuration, then run this command with the changed file.",
			names.Slot, names.Publication)))
}

var oldSlotFix = fault.Join(
	fault.Do("If --apply has already dropped it, the cutover is complete: start `outboxd run`."),
	fault.Do("Otherwise check slot.name and OUTBOXD_SOURCE_URL."))

// requireOldSlot fails with fix if the connector's slot does not exist.
func (c *Cutover) requireOldSlot(ctx context.Context, fix fault.Advice) error {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	exists, err := c.handover.SlotExists(ctx)
	if err != nil {
		return command.DatabaseError(err)
	}
	if !exists {
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("the connector's slot %q does not exist in this database", c.handover.Slot), fix)
	}
	return nil
}
