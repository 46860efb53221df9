package recovery

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/sortkey"
)

// A refusal collects everything that an operator has to decide, so that the command which it suggests is not refused
// again.
//
// It suggests the command that publishes the most. If some rows are doubtful or missing before --since, it also offers
// an alternative that gives them up.
type refusal struct {
	code  string   // of the first reason; "" if there is nothing to refuse
	found []string // the reasons, as clauses

	next    Choices  // the flags of the suggested command
	orderBy string   // OUTBOXD_SNAPSHOT_ORDER_BY for that command, or ""
	effects []string // what it does, each to follow "This command"

	instead      *Choices // the flags of the alternative, or nil
	insteadText  string   // introduces it
	insteadFirst bool     // the alternative gives up nothing that the lost log had, and so is the better choice

	afterwards fault.Advice // how to avoid the next refusal
}

func (f *refusal) hasReasons() bool { return f.code != "" }

func (f *refusal) add(code string, found ...string) {
	if f.code == "" {
		f.code = code
	}
	f.found = append(f.found, found...)
}

// offerGivingUp adds the alternative command, which is the operator's own with --accept-gap and the given reason.
// introduction is the text that precedes it.
func (f *refusal) offerGivingUp(flags Choices, reason, introduction string) {
	flags.AcceptGapReason = reason
	f.instead = &flags
	f.insteadText = introduction
}

// A review takes the third step, and is its result.
type review struct {
	*job
	gap   *gap
	order orderTest

	losses  losses
	rewound reusedids.Rewound
}

func newReview(j *job, g *gap) *review { return &review{job: j, gap: g, order: newOrderTest(j, g)} }

// run decides whether the recovery may go ahead. If events may be lost, duplicated or reordered, the operator must
// agree with a flag of `outboxd recover`. Without that flag, it fails with a message that has the complete command line.
func (r *review) run(ctx context.Context) (err error) {
	g := r.gap
	if r.losses, err = r.findLosses(ctx); err != nil {
		return err
	}
	if r.rewound, err = r.findRewound(ctx); err != nil {
		return err
	}

	g.undone = r.undoneIDs()

	f := &refusal{next: r.Choices}
	r.reviewIDs(f)
	r.reviewCompleteness(f)
	switch {
	case g.reused.Any(): // their new ids decide about the order
	case f.instead == nil: // there is only one command
		r.reviewOrder(&g.Conflicts, f, &f.next)
	default:
		// The suggested command also publishes the doubtful rows, and the alternative does not, so they may need
		// different flags. Only the reasons of the suggested one are shown.
		notShown := &refusal{}
		r.reviewOrder(&g.WithDoubtful, f, &f.next)
		r.reviewOrder(&g.Conflicts, notShown, f.instead)
	}
	if !r.mode.confirmed {
		r.reviewUnattended(f)
	}
	if !f.hasReasons() {
		return nil
	}
	headline, reasons := r.explain(f)
	return fault.New(f.code, fault.ExitConfig, nil, headline, reasons, nothingChanged, r.risk(), r.fixOf(f))
}

// findRewound returns the id counters that the database has taken back.
func (r *review) findRewound(ctx context.Context) (reusedids.Rewound, error) {
	if r.mode.rehearsal {
		return reusedids.Rewound{}, nil
	}
	g := r.gap
	checker, findings := r.idChecker(g)
	findings.MayHaveLostRows = g.hasOtherHistory() || len(r.losses.obstacles) > 0 || g.countersLost
	findings.AnyErased = g.audit.AnyErased()
	findings.Renumbered = g.reused.From
	return checker.FindRewound(ctx, findings)
}

// reviewIDs refuses to publish under ids that a counter has given out twice, or is certain to. No flag accepts that.
func (r *review) reviewIDs(f *refusal) {
	if r.cfg.PublishesReusedIDs() {
		return
	}
	g := r.gap
	if g.reused.Any() {
		f.add(fault.CodeDecisionNeeded, g.reused.Found...)
		// Once the rows have new ids, the records with their old ones have no row.
		f.next.AcceptGapReason = cmp.Or(r.AcceptGapReason, acceptedLoss)
	}
	// An operator who confirms the plan is trusted to raise a counter that this user cannot see.
	if r.rewound.Certain || (len(r.rewound.Found) > 0 && !r.mode.confirmed) {
		f.add(fault.CodeDecisionNeeded, r.rewound.Found...)
	}
	if f.hasReasons() || g.logReusesIDs() {
		f.afterwards = reusedids.PublishFix
	}
}

// idsAreSettled reports whether rows with the ids of other events need no mention as a loss.
func (r *review) idsAreSettled() bool { return r.gap.reused.Any() || r.cfg.PublishesReusedIDs() }

// acceptedLoss is the argument of --accept-gap in a suggested command.
const acceptedLoss = "publish what the table still has"

// reviewCompleteness adds the decisions about the events that may stay unpublished:
//
//   - Lost events have no row any more, so no command can publish them.
//   - Doubtful rows have no record in Kafka, but retention may have removed it, or they were left out on purpose.
//   - Rows that are missing before --since were never published, but that flag excludes them.
func (r *review) reviewCompleteness(f *refusal) {
	if r.AcceptGapReason != "" { // the operator has accepted all three
		return
	}
	rows := r.gap.selector.Counts
	mayBeLost := len(r.losses.obstacles) > 0
	lossNeedsConsent := mayBeLost && !r.sinceRulesOutLoss()
	if lossNeedsConsent || rows.Doubtful() > 0 {
		f.add(fault.CodeDecisionNeeded, r.doubts()...)
		if mayBeLost {
			f.next.AcceptGapReason = acceptedLoss
		}
	}
	r.chooseCommands(f)
	if rows.MissingBeforeSince > 0 {
		f.add(fault.CodeDecisionNeeded,
			fmt.Sprintf("%d missing rows that were created before --since were never published", rows.MissingBeforeSince))
		f.next.Since = SinceFor(r.gap.selector.Earliest)
	}
}

// sinceRulesOutLoss reports whether --since makes --accept-gap unnecessary for lost events.
//
// With --since, the operator states when the gap began. That answers a suspicion, but not the knowledge that rows are
// gone. Together with --new-server it answers both, because it then means that the old server was drained. It never
// answers for events that the slot still has.
func (r *review) sinceRulesOutLoss() bool {
	if r.Since.IsZero() || r.losses.onlyInSlot.count > 0 {
		return false
	}
	return r.NewServer || !r.losses.rowsKnownGone
}

// chooseCommands makes the suggested command include the doubtful rows, and says what it does. If some rows are
// doubtful or missing before --since, it offers the alternative.
func (r *review) chooseCommands(f *refusal) {
	g := r.gap
	rows := g.selector.Counts
	missing := rows.toPublish()
	switch {
	case rows.Doubtful() > 0:
		f.effects = append(f.effects, fmt.Sprintf(
			"publishes the missing events (%d) and the unknown ones (%d), which consumers may then see twice",
			missing, rows.Doubtful()))
		f.offerGivingUp(r.Choices, "unknown rows are not needed",
			"Only if you know that the unknown ones are not needed, leave them out")
		since := SinceFor(g.selector.Earliest)
		if g.selector.IgnoresLosses() { // their rows may be older, and the command would exclude those
			since = unixEpoch
		}
		if g.selector.BeforeTakeover == rows.Doubtful() {
			since = unixEpoch
			f.insteadFirst = true
			f.insteadText = "The unknown rows were in the table before this connector took over, so the lost log did not have them. To leave them as they are"
		}
		switch {
		case g.selector.BeforeTakeover > 0 && since.After(unixEpoch):
			f.next.Since = since
			f.effects = append(f.effects, "omits the unknown rows before --since, which were in the table before this connector took over")
		case rows.LeftOut > 0, g.selector.OtherSettings() != "":
			// --all-missing would also publish the rows that were left out on purpose, or delivered to an earlier topic.
			f.next.Since = since
		default:
			f.next.AllMissing = true
		}
	case rows.MissingBeforeSince > 0:
		f.effects = append(f.effects, "publishes the earlier rows too")
		f.offerGivingUp(r.Choices, "earlier rows are not needed", "Only if no consumer needs the earlier rows, leave them unpublished for good")
	case f.hasReasons(): // only a loss has to be accepted
		f.effects = append(f.effects, remainderEffect(missing))
	}
}

// remainderEffect describes a recovery that accepts a possible loss. found is the number of events that it publishes.
func remainderEffect(found int64) string {
	if found == 0 {
		return "finds no missing event in the table, and continues without any that are lost"
	}
	return fmt.Sprintf("publishes every missing event that can still be found (%d), and continues without any that are lost", found)
}

var orderFix = fault.Do("So that later recoveries need no operator, then apply the fix that `outboxd check` prints for table.recovery.")

// reviewOrder adds the decisions about order to f. rows has the ordering conflicts among the rows that one command
// would publish, and flags has that command's flags, in which reviewOrder sets --allow-reorder if it is needed.
func (r *review) reviewOrder(rows *compare.Conflicts, f *refusal, flags *Choices) {
	if tied := rows.Ambiguous; tied.Count > 0 {
		f.add(fault.CodeSnapshotOrder, describeTie(tied.Topic, tied.ID))
		f.orderBy = arbitraryOrder(r.cfg, r.gap.tables)
		f.effects = append(f.effects, "publishes the events whose order is unknown in an arbitrary order")
		flags.AllowReorder = true // that order will contradict the delivered events
	}
	if r.AllowReorder {
		return
	}
	if late := rows.Overtaken; late.Count > 0 {
		f.add(fault.CodeDecisionNeeded, fmt.Sprintf(
			"later events of the same key were, or may have been, delivered or parked for %d missing events, such as %.64q in topic %q",
			late.Count, late.ID, late.Topic))
		f.effects = append(f.effects, "publishes missing events after later ones, which on a compacted topic they then replace")
		flags.AllowReorder = true
	}
	// A table's rows are published in the order of a sort key. It is refuted if there is evidence that this is not the
	// commit order.
	if trust, why := r.order.leastTrusted(rows); trust == sortkey.Refuted {
		f.add(fault.CodeDecisionNeeded, why)
		f.effects = append(f.effects, "publishes the events by their sort key anyway, which may reorder some")
		f.afterwards = orderFix
		flags.AllowReorder = true
	}
}

// reviewUnattended adds what stops only an automatic recovery. `outboxd recover` needs no flag for it, because an
// operator confirms the plan.
func (r *review) reviewUnattended(f *refusal) {
	for _, o := range r.unattendedObstacles() {
		f.add(fault.CodeDecisionNeeded, o.Found)
	}
	// An untested sort key has not been shown to be the commit order, although nothing refutes it.
	if trust, why := r.order.leastTrusted(&r.gap.Conflicts); trust == sortkey.Untested {
		f.add(fault.CodeDecisionNeeded, why)
		f.effects = append(f.effects, "publishes the events by their creation time, which may reorder some")
		f.afterwards = orderFix
	}
}

// fixOf suggests how to proceed. The command that publishes the most comes first.
func (r *review) fixOf(f *refusal) fault.Advice {
	g := r.gap
	var fix []fault.Advice
	if g.intent.ReusedIDs && g.Extra.Count > 0 && !g.reused.Any() {
		fix = append(fix, fault.Do("If this server is a replica that is still catching up, wait for it instead."))
	}
	ids := fault.Join(g.reused.Fix(), r.rewound.Fix()) // before the recovery, because the application may be writing already
	fix = append(fix, ids)
	if r.AcceptGapReason == "" {
		fix = append(fix, r.losses.onlyInSlot.fix(r.commandWith(r.Choices)))
	}
	environment := ""
	if f.orderBy != "" {
		environment = "OUTBOXD_SNAPSHOT_ORDER_BY=" + cmdline.ShellQuote(f.orderBy) + " "
		fix = append(fix, fault.Do("If existing columns reflect the commit order, name them in OUTBOXD_SNAPSHOT_ORDER_BY. A column that is added now orders only later rows."))
	}

	if len(f.effects) == 0 {
		f.effects = []string{fmt.Sprintf("publishes the missing events (%d)", g.selector.Counts.toPublish())}
	}
	lead := "This command "
	if len(ids.Fix) > 0 {
		lead = "Then run this command. It "
	}
	commands := []fault.Advice{fault.Run(lead+strings.Join(f.effects, ". It ")+":", environment+r.commandWith(f.next))}
	if f.instead != nil {
		if g.Ambiguous.Count == 0 { // only the rows that the alternative leaves out needed an order
			environment = ""
		}
		commands = append(commands, fault.Run(f.insteadText+":", environment+r.commandWith(*f.instead)))
	}
	if f.insteadFirst {
		slices.Reverse(commands)
	}
	if !g.movedAt.IsZero() && !r.requestsEarlierRows() {
		flags := r.Choices
		flags.Since = g.movedAt
		place := len(commands)
		if g.Overtaken.Count > 0 { // the other commands would put old events behind newer ones
			place = 0
		}
		commands = slices.Insert(commands, place, fault.Run(MovedText(g.movedAt)+", run:", r.commandWith(flags)))
	}
	if g.selector.Counts.FromTable > 0 && !r.requestsEarlierRows() {
		commands = append(commands, g.diagnosis.leaveOutCopyFix())
	}
	return fault.Join(append(slices.Concat(fix, commands), f.afterwards)...)
}

// MovedText introduces the recovery that leaves out the rows from before evidence.Audit.MovedAt. It ends with a clause.
func MovedText(at time.Time) string {
	return "If the connector was moved to this cluster or topic by " + at.Format("2006-01-02 15:04 UTC") + ", the earlier events were delivered to the old one. To go on without sending them again"
}
