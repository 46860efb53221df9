package carryover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// findRenamed returns a fault if a connector with another name has published one of p's tables, and is not running. If
// "orders" is restarted with OUTBOXD_NAME=shop, it finds no checkpoint, and would start afresh without the events that
// "orders" had yet to read. If the other connector is running, the operator may want both, so there is only a warning.
//
// It looks only in the topics where the checkpoint would be if nothing but the name had changed. Files need no search:
// a file names its connector, so the store itself refuses it after a rename.
func (s Search) findRenamed(ctx context.Context, traces Traces, warn Warner) error {
	neighbors, listErr := listNeighbors(ctx, s.Parts, traces)
	suspects, err := s.ruleOut(ctx, neighbors)
	if err != nil {
		return err
	}
	for _, n := range suspects {
		if err := checkPredecessor(ctx, s.Parts, n.parts, warn); err != nil {
			return err
		}
	}
	return listErr
}

// neighbor is a connector with another name, which may use the same database.
type neighbor struct {
	parts       *wiring.Parts // a copy of p with the neighbor's name and store
	position    source.Position
	ledger      []string // the tables that its ledger knows
	knowsLedger bool
}

// listNeighbors returns the neighbors that p could have been. With an error, it returns those of the earlier topics.
func listNeighbors(ctx context.Context, p *wiring.Parts, traces Traces) (neighbors []neighbor, _ error) {
	for _, topic := range traces.topics {
		if !mayHoldFormerCheckpoint(p, topic) {
			continue
		}
		checkpoints, surveyed := traces.survey[topic]
		if !surveyed {
			connectors, err := list(ctx, p, topic)
			if err != nil {
				return neighbors, fmt.Errorf("look for the connector's earlier state: %w", err)
			}
			for _, connector := range connectors {
				checkpoints = append(checkpoints, connector.Checkpoint)
			}
		}
		for _, saved := range checkpoints {
			if saved.Name == p.Name || !mayShareDatabase(p, saved.Position) {
				continue
			}
			state, _ := evidence.Load(saved) // as in sharedTable
			neighbors = append(neighbors, neighbor{
				parts:       inStore(p.For(p.WithName(saved.Name)), topic, ""),
				position:    saved.Position,
				ledger:      state.Tables(),
				knowsLedger: surveyed,
			})
		}
	}
	return neighbors, nil
}

// ruleOut returns the neighbors without those in which checkPredecessor would find neither p's slot nor one of p's
// tables. It asks the database about all of them at once.
func (s Search) ruleOut(ctx context.Context, neighbors []neighbor) (suspects []neighbor, _ error) {
	if len(neighbors) == 0 {
		return nil, nil
	}
	p := s.Parts
	db, err := s.source()
	if err != nil {
		return nil, err
	}
	var positions []source.Position
	var oldNames []string // for wasRenamed
	for _, n := range neighbors {
		positions = append(positions, n.position)
		for _, name := range n.ledger {
			if old := splitTable(name); hasDefaultNames(p, n.parts, old) {
				oldNames = append(oldNames, old.Name)
			}
		}
	}

	mayCover, err := db.MayCover(ctx, positions)
	var missing []string
	if mysql, ok := db.(database.MySQL); ok && err == nil && len(oldNames) > 0 {
		missing, err = mysql.MissingTables(ctx, p.Source.Database, oldNames)
	}
	switch {
	case fault.As(err) != nil: // such as a missing table; checkPredecessor knows which faults matter
		return neighbors, nil //nolint:nilerr // they are all examined
	case err != nil:
		return nil, err
	}

	mayBeShared := func(name string) bool {
		t := splitTable(name)
		return isConfigured(p, t) || slices.Contains(missing, t.Name)
	}
	for i, n := range neighbors {
		if mayCover[i] || !n.knowsLedger || namesSlot(p, n.position) || slices.ContainsFunc(n.ledger, mayBeShared) {
			suspects = append(suspects, n)
		}
	}
	return suspects, nil
}

// splitTable parses a name in the form of source.Table.String.
func splitTable(name string) config.Table {
	schema, table, _ := strings.Cut(name, ".")
	return config.Table{Schema: schema, Name: table}
}

// namesSlot reports whether a position is in p's Postgres slot.
func namesSlot(p *wiring.Parts, at source.Position) bool {
	return !p.Source.MySQL() && field(at, "slot") == p.Postgres.Slot
}

// mayHoldFormerCheckpoint reports whether p could have saved to topic under another name. That is p's own topic or,
// if p uses a default topic, any other default one, because a default topic may contain the connector's name.
func mayHoldFormerCheckpoint(p *wiring.Parts, topic string) bool {
	bothDefault := config.IsDefaultCheckpointTopic(topic) && config.IsDefaultCheckpointTopic(p.Checkpoint.Topic)
	return topic == p.Checkpoint.Topic || bothDefault
}

// mayShareDatabase reports whether another connector's position may belong to p's database. It rules out most
// connectors without asking the server.
func mayShareDatabase(p *wiring.Parts, at source.Position) bool {
	if at == "" || at.Unfinished() != nil { // a first start or a recovery is unfinished, so there is no log position
		return false
	}
	if p.Source.MySQL() {
		return at.Kind() != "pg"
	}
	return field(at, "database") == p.Source.Database
}

// checkPredecessor returns a fault if other seems to be p under a former name. The signs are that it has p's Postgres
// slot, or that it has published one of p's tables from this server and is stopped.
func checkPredecessor(ctx context.Context, p, other *wiring.Parts, warn Warner) error {
	saved, err := load(ctx, other)
	if holdsNothing(saved, err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look for the connector's earlier state: %w", err)
	}

	if err := checkSharedSlot(ctx, p, other, saved.Position); err != nil {
		return err
	}
	table, err := sharedTable(ctx, p, other, saved)
	if err != nil || table == "" {
		return err
	}

	// These variables would turn p into the other connector. A valid name needs no quotes in a shell.
	settings := "OUTBOXD_NAME=" + other.Name
	if other.Checkpoint.Topic != other.DefaultTopic() && other.Checkpoint.Topic != p.Checkpoint.Topic {
		settings += " OUTBOXD_CHECKPOINT=" + storeWord(other)
	}

	running, err := isRunning(ctx, other, saved.Position)
	if err != nil {
		return err
	}
	if running { // it holds a lock on this server, so onThisServer need not be asked
		warn(fmt.Sprintf("connector %q is new, and %q is publishing %s too", p.Name, other.Name, table),
			fmt.Sprintf("If %s is meant to replace it, set %s instead, which keeps its position and parked events.",
				p.Name, settings))
		return nil
	}
	ours, err := onThisServer(ctx, other, saved.Position)
	if err != nil || !ours {
		return err
	}

	return startChoice(
		fmt.Sprintf("connector %q has no checkpoint, but %q has published %s and is stopped", p.Name, other.Name, table),
		fault.Detail("OUTBOXD_NAME, or the table that its default derives from, has changed."),
		ifAnotherMariaDB(saved.Position, "give this connector a topic of its own in OUTBOXD_CHECKPOINT"),
		fault.Do("To continue from its checkpoint, set %s and start again.", settings),
		fault.Run("If it is obsolete, run:", settings+" outboxd teardown"),
		fault.Do("To add a second connector for the table, start it while %s is running, or give it a topic of its own in OUTBOXD_CHECKPOINT.", other.Name))
}

// checkSharedSlot returns a fault if p names the Postgres slot of the other connector, whose position is at.
func checkSharedSlot(ctx context.Context, p, other *wiring.Parts, at source.Position) error {
	if !namesSlot(p, at) {
		return nil
	}
	ours, err := onThisServer(ctx, other, at)
	if err != nil || !ours {
		return err
	}
	return database.SlotTaken(p.Postgres.Slot, other.Name)
}

// sharedTable returns a table that the other connector has published and p would publish too, or "" if there is none.
//
// Two parts of the other connector's checkpoint name tables. Its position covers the tables whose rows are delivered up
// to it, and its ledger has a section for each table that it knows.
func sharedTable(ctx context.Context, p, other *wiring.Parts, saved checkpoint.Checkpoint) (string, error) {
	db, err := sourceFor(other, saved.Position)
	if err != nil {
		return "", err
	}

	// other is configured with p's tables, so covered has only tables of p. A fault is ignored: the ledger may still
	// show a shared table. Any other error is temporary, and is returned for a retry.
	covered, err := db.CoveredTables(ctx, saved.Position)
	if err != nil && fault.As(err) == nil {
		return "", err
	}
	state, _ := evidence.Load(saved) // a ledger that a later version saved cannot be loaded, and counts as empty
	inLedger := state.Tables()

	// A MySQL position without a list of tables covers whichever are configured, even if the other connector never had
	// them. So on MySQL the ledger decides, unless it is empty.
	ledgerDecides := p.Source.MySQL() && len(inLedger) > 0
	if len(covered) > 0 && !ledgerDecides {
		return covered[0], nil
	}
	for _, name := range inLedger {
		table := splitTable(name)
		if slices.Contains(covered, name) || isConfigured(p, table) {
			return name, nil
		}
		renamed, err := wasRenamed(ctx, p, other, table)
		if err != nil {
			return "", err
		}
		if renamed {
			return name, nil
		}
	}
	return "", nil
}

// isConfigured reports whether p lists a table, by name or by a pattern. It is needed besides CoveredTables, which
// omits a table whose snapshot is unfinished.
func isConfigured(p *wiring.Parts, table config.Table) bool {
	if p.IsTenant(table.Schema + "." + table.Name) {
		return true
	}
	return slices.ContainsFunc(p.Tables, func(t config.Table) bool {
		return t.Name == table.Name && cmp.Or(t.Schema, p.DefaultSchema()) == table.Schema
	})
}

// wasRenamed reports whether the other connector's MySQL table, old, seems to have been renamed to p's first table.
//
// A connector's default name derives from its first table, so renaming that table renames the connector too. The signs
// are that both connectors have the default names for those tables, and that old no longer exists. Postgres needs no
// such guess, because its position follows a renamed table.
func wasRenamed(ctx context.Context, p, other *wiring.Parts, old config.Table) (bool, error) {
	if !hasDefaultNames(p, other, old) {
		return false, nil
	}
	return isTableMissing(ctx, other, old)
}

// hasDefaultNames reports whether two connectors in one MySQL database are named after p's first table and after old.
func hasDefaultNames(p, other *wiring.Parts, old config.Table) bool {
	if !p.Source.MySQL() || old.Schema != p.Source.Database {
		return false
	}
	return p.Name == p.DefaultName(p.Tables[0]) && other.Name == p.DefaultName(old)
}

// isTableMissing reports whether a table is known to be absent from p's database. It configures a connector with that
// table alone, and lets isRunning validate it.
func isTableMissing(ctx context.Context, p *wiring.Parts, table config.Table) (bool, error) {
	probe := *p.Config
	probe.Tables = []config.Table{table}
	_, err := isRunning(ctx, p.For(&probe), "")
	if fault.As(err) != nil {
		return fault.Is(err, fault.CodeTableMissing), nil //nolint:nilerr // after any other fault, the table may still exist
	}
	return false, err
}

// isRunning reports whether an instance of a connector holds its lease. It finds out by trying to take the lease, which
// also validates the connector's tables.
func isRunning(ctx context.Context, p *wiring.Parts, at source.Position) (bool, error) {
	db, err := sourceFor(p, at)
	if err != nil {
		return false, err
	}
	lease, err := command.AcquireLease(ctx, db, 0) // without waiting
	switch {
	case fault.Is(err, fault.CodeLeaseHeld):
		return true, nil
	case fault.Is(err, fault.CodeNotReached):
		return false, fault.As(err).Err // without the fault around it, the error counts as temporary
	case err != nil:
		return false, err
	}
	return false, command.ReleaseLease(ctx, lease)
}
