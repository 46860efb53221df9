// Package teardown is `outboxd teardown`: it removes a connector's slot, publication and checkpoint.
//
// It first looks for the events that would then never be published, and refuses to lose any without --abandon. It also
// refuses if they cannot be counted. A teardown that is interrupted can be run again.
package teardown

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
)

// Options holds the options of Run.
type Options struct {
	Abandon         bool // proceed although events are, or may be, undelivered
	KeepPublication bool
	DryRun          bool   // needs no lease
	Reason          string // for the audit log

	// Confirm, if not nil, is called before anything is removed. An error cancels the teardown.
	Confirm func(*Report) error
	// Progress is called at the start of each step. It must not be nil.
	Progress func(step string)
}

// Connector is everything outside the process that a teardown uses.
type Connector struct {
	DB       evidence.Log
	Postgres *postgres.Teardown // nil for MySQL, where a connector has no objects on the server
	Leaser   command.Leaser
	Store    checkpoint.Store

	// Bypassed returns the tables with rows that never passed through the log, as evidence.Tables.Bypassed does.
	Bypassed func(context.Context, checkpoint.Checkpoint) ([]string, error)
	// These fail if the checkpoint is another connector's, or if a changed setting has left the connector's state in
	// another store or cluster.
	CheckStoredOwner, CheckMoved, CheckCluster func(context.Context) error
	// NoteDeletion tells a later first start that the dead letters were abandoned.
	NoteDeletion func(context.Context, *zap.Logger)
}

// Report is the plan of a teardown and, once objects were removed, its result.
type Report struct {
	Name       string   `json:"name"`
	DryRun     bool     `json:"dryRun"`
	Resumed    bool     `json:"resumed"`            // an earlier teardown was interrupted; its decision stands
	Pending    int64    `json:"pending"`            // events in the log after the checkpoint
	Parked     int      `json:"parked"`             // a lower bound
	Rejected   string   `json:"rejected,omitempty"` // id of the event at which publishing stopped
	WhyUnknown string   `json:"unknown,omitempty"`  // why more events may be undelivered
	Objects    []Object `json:"objects"`            // those that exist, in the order of their removal
}

// Removals lists the objects that are not kept. It is empty if the connector has no objects left, or if all are kept.
func (r *Report) Removals() string {
	var names []string
	for _, o := range r.Objects {
		if !o.IsKept() {
			names = append(names, o.String())
		}
	}
	return strings.Join(names, ", ")
}

// Undelivered describes the events that the teardown would abandon. It is empty if there are none.
func (r *Report) Undelivered() string {
	var found []string
	events := func(n int64, state string) {
		switch {
		case n == 1:
			found = append(found, "1 event is "+state)
		case n > 1:
			found = append(found, fmt.Sprintf("%d events are %s", n, state))
		}
	}
	if r.Rejected != "" {
		found = append(found, fmt.Sprintf("publishing stopped at the rejected event %q", r.Rejected))
	}
	events(r.Pending, "pending")
	events(int64(r.Parked), "parked")
	if r.WhyUnknown != "" {
		found = append(found, "an unknown number of events may be undelivered, because "+r.WhyUnknown)
	}
	return strings.Join(found, ", and ")
}

// refusal returns the fault for a teardown that would abandon events.
func (r *Report) refusal() error {
	f := fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, r.Undelivered(), fault.Detail("Nothing was removed."))
	if r.Pending > 0 {
		f.Add(fault.Run("Stop the writers, and run the connector until this command passes:", "outboxd verify --wait --allow-repeats"))
	}
	if r.Parked > 0 {
		f.Add(fault.Run("Start the connector, and release or drop the entries that this command then shows:", "outboxd parked list"))
	}
	if r.WhyUnknown != "" || r.Rejected != "" {
		f.Add(fault.Run("To see what the connector needs to continue, run:", "outboxd check"))
	}
	f.Add(fault.Do("Or pass --abandon, and those events will never be published."))
	return f
}

// Object is a slot, a publication or a checkpoint.
type Object struct {
	Kind       string `json:"kind"`
	Name       string `json:"name"`
	Removed    bool   `json:"removed"`
	KeepReason string `json:"kept,omitempty"` // "" if it is to be removed
	DropSQL    string `json:"dropSQL,omitempty"`

	remove func(context.Context) error
}

func (o Object) String() string { return fmt.Sprintf("%s %q", o.Kind, o.Name) }

// IsKept reports whether the teardown leaves the object in place.
func (o Object) IsKept() bool { return o.KeepReason != "" }

// Run removes the connector's slot, its own publication and its checkpoint.
// The report is nil if they could not be inspected or Confirm has canceled. It may accompany any other error.
func Run(ctx context.Context, c *config.Config, conn Connector, o Options, log *zap.Logger) (_ *Report, err error) {
	t := &teardown{Options: o, Connector: conn, cfg: c, log: log}
	if o.DryRun {
		return t.plan(ctx)
	}

	connecting, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	t.lease, err = command.AcquireLease(connecting, t.Leaser, 0) // fails at once if a running instance holds it
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, command.ReleaseLease(ctx, t.lease)) }()
	t.Store = t.Store.Under(t.lease) // its writes are fenced by the lease from here on

	report, err := t.plan(ctx)
	if err != nil {
		return report, err
	}
	if report.Removals() == "" {
		return report, nil
	}
	if o.Confirm != nil {
		if err := o.Confirm(report); err != nil {
			return nil, err
		}
		report, err = t.plan(ctx) // events may have been committed meanwhile
		if err != nil {
			return report, err
		}
	}
	return report, t.apply(ctx, report)
}

// teardown is one run of Run.
type teardown struct {
	Options
	Connector
	cfg    *config.Config
	log    *zap.Logger
	lease  database.Lease
	stored command.StoreContents // set by plan
}

// plan finds the connector's objects and its undelivered events. It fails if the teardown must not proceed.
func (t *teardown) plan(ctx context.Context) (*Report, error) {
	r := &Report{Name: t.cfg.Name, DryRun: t.DryRun, Objects: []Object{}}
	slot, err := t.findObjects(ctx, r)
	if err != nil {
		return nil, err
	}
	if !r.Resumed { // an interrupted teardown has passed this check already
		if err := t.findUndelivered(ctx, r, slot); err != nil {
			return nil, err
		}
	}
	if r.Undelivered() != "" && !t.Abandon {
		return r, r.refusal()
	}
	return r, nil
}

// findObjects sets t.stored and r.Objects. It returns the slot if that is to be dropped.
func (t *teardown) findObjects(ctx context.Context, r *Report) (slot *postgres.Leftover, err error) {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	c := t.cfg
	if err := t.CheckStoredOwner(ctx); err != nil {
		return nil, err
	}
	t.stored, err = command.InspectStore(ctx, t.Store, c)
	if err != nil {
		return nil, err
	}
	r.Resumed = t.stored.Checkpoint.Position.Kind() == source.TeardownKind // apply saves such a position
	if t.Postgres != nil {
		slot, err = t.findPostgresObjects(ctx, r)
		if err != nil {
			return nil, command.DatabaseError(err)
		}
	}
	if !t.stored.Empty() {
		r.Objects = append(r.Objects, Object{Kind: "checkpoint", Name: c.Checkpoint.String(), remove: t.Store.Delete})
	}
	return slot, nil
}

// findPostgresObjects adds the slot and the publication to r.Objects. It returns the slot if that is to be dropped.
func (t *teardown) findPostgresObjects(ctx context.Context, r *Report) (*postgres.Leftover, error) {
	slot, publication, err := t.Postgres.Inspect(ctx, lastPosition(t.stored.Checkpoint.Position))
	if err != nil {
		return nil, err
	}

	var slotToDrop *postgres.Leftover
	if slot != nil {
		object := Object{
			Kind:       "slot",
			Name:       t.cfg.Postgres.Slot,
			KeepReason: slot.Keep,
			DropSQL:    slot.DropSQL,
			remove:     t.Postgres.DropSlot,
		}
		r.Objects = append(r.Objects, object)
		if !object.IsKept() {
			slotToDrop = slot
		}
	}
	if publication == nil {
		return slotToDrop, nil
	}

	keepReason := publication.Keep
	if keepReason == "" && t.KeepPublication {
		keepReason = "--keep-publication was given"
	}
	if keepReason == "" { // find out now, before anything is removed, whether it can be dropped
		if err := t.Postgres.CheckOwner(ctx); err != nil {
			return nil, err
		}
	}
	r.Objects = append(r.Objects, Object{
		Kind:       "publication",
		Name:       t.cfg.Postgres.Publication,
		KeepReason: keepReason,
		DropSQL:    publication.DropSQL,
		remove:     t.Postgres.DropPublication,
	})
	return slotToDrop, nil
}

// apply removes the objects.
//
// It first replaces the checkpoint's position by an intent, which says that a teardown has begun, and deletes the
// checkpoint last. If it is killed in between, `run` refuses to start. Without a checkpoint no intent is needed, since
// there is no position that a start could wrongly trust.
func (t *teardown) apply(ctx context.Context, r *Report) error {
	if !t.stored.Empty() && !r.Resumed {
		old := t.stored.Checkpoint
		intent := checkpoint.Checkpoint{
			Name:     t.cfg.Name,
			Position: teardownIntent(lastPosition(old.Position)),
			SavedAt:  time.Now().UTC(),
			Parked:   old.Parked,
			Skipped:  old.Skipped,
			Ledger:   old.Ledger,
			Columns:  old.Columns,
		}
		save := func(ctx context.Context) error { return t.Store.Save(ctx, intent) }
		if err := t.step(ctx, "saving the intent", save); err != nil {
			return err
		}
	}

	// The audit line precedes the removals, so that a teardown that is killed leaves one too.
	before := t.stored.String()
	if abandoned := r.Undelivered(); abandoned != "" {
		before += "; abandoned: " + abandoned
	}
	command.Audit(t.log, "teardown", t.cfg.Name, before, "removing "+r.Removals(), t.Reason)

	for i := range r.Objects {
		object := &r.Objects[i]
		if object.IsKept() {
			continue
		}
		if err := t.step(ctx, "removing "+object.String(), object.remove); err != nil {
			return err
		}
		object.Removed = true
	}
	if !t.stored.Empty() { // without one, the operator was not told of parked events
		t.NoteDeletion(ctx, t.log)
	}
	return nil
}

// step makes one change, provided that the lease is still held.
func (t *teardown) step(ctx context.Context, what string, do func(context.Context) error) error {
	t.Progress(what)
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	var err error
	if t.lease.Valid() {
		err = do(ctx)
	} else {
		err = checkpoint.LeaseLost(t.lease)
	}
	if err == nil {
		return nil
	}
	if fault.As(err) != nil { // it has its own fix
		return err
	}
	return fault.New(fault.CodeUnfinished, fault.ExitFailure, err, "the teardown stopped while "+what,
		fault.Run("To remove the rest, run:", "outboxd teardown"))
}

// teardownPrefix begins the position of an unfinished teardown. The source's last position follows it, and ties a
// repeated teardown to the same server and publication. The 1 is the version of this format.
const teardownPrefix = source.TeardownKind + "1?from="

func teardownIntent(last source.Position) source.Position {
	return source.Position(teardownPrefix + url.QueryEscape(string(last)))
}

// lastPosition returns the source's own position in a stored one, or "" if it has none. An unfinished teardown, cutover
// or recovery wraps that position in its own.
func lastPosition(stored source.Position) source.Position {
	if escaped, ok := strings.CutPrefix(string(stored), teardownPrefix); ok {
		last, _ := url.QueryUnescape(escaped) // empty after an error
		return source.Position(last)
	}
	switch stored.Kind() {
	case source.CutoverKind:
		return command.PreparedPosition(stored)
	case source.TeardownKind: // of a version that this one cannot read
		return ""
	case source.RecoveryKind:
		intent, _ := recovery.ParseIntent(stored) // an unreadable one names no position
		return intent.Latest()
	}
	return stored
}
