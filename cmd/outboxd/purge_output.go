package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/source/database"
)

// purgeReport is the result of a purge, for a person.
type purgeReport struct {
	purgeOptions
	results  []*purge.TableResult
	remains  ops.Remains
	complete bool

	// These add up the results.
	deleted, others int64
	kept            purge.Counts
	dropped         int
}

func (r *purgeReport) setResults(results []*purge.TableResult) {
	r.results, r.kept = results, purge.Counts{}
	for _, t := range results {
		r.deleted += t.Deleted
		r.dropped += len(t.DroppedPartitions())
		r.kept.Add(t.Kept)
		if t.Selected != nil {
			r.others += t.Selected.Others
		}
	}
}

// text returns what was done, why rows were kept, and what that means for their events.
func (r *purgeReport) text() string {
	text := display.Wrap(r.headline())
	if r.Erases() {
		text += selectedRows(r.results)
	} else if len(r.results) > 1 {
		text += r.tableLines()
	}
	for _, reason := range slices.Sorted(maps.Keys(r.kept)) {
		text += display.Wrap(fmt.Sprintf("%d %s: %s.", r.kept[reason], statusOfReason(reason), keptReasons[reason]))
	}
	for _, t := range r.results {
		text += display.Wrap(r.notesOn(t)...)
	}
	if r.others > 0 && r.OlderThan > 0 {
		text += display.Wrap(fmt.Sprintf("--older-than %s leaves out %s.", r.olderThan, plural(r.others, "other matching row")))
	}
	return text + display.Wrap(slices.Concat(r.meaning(), r.remains.Copies)...)
}

func (r *purgeReport) headline() string {
	removed, kept := plural(r.deleted, "row"), r.kept.Total()
	if matching := r.deleted + kept; r.Erases() && matching > 1 {
		removed = fmt.Sprintf("%d of the %d matching rows", r.deleted, matching)
	}
	if r.dropped > 0 {
		removed += " and " + plural(r.dropped, "partition")
	}
	if len(r.results) == 1 && !r.Erases() {
		removed += " from " + r.results[0].Table
	}
	keep, didKeep := "", ""
	if kept > 0 && !r.Erases() {
		keep, didKeep = ", and keep "+plural(kept, "old row"), ", and kept "+plural(kept, "old row")
	}

	switch nothing := r.deleted == 0 && r.dropped == 0; {
	case !r.complete:
		return fmt.Sprintf("The purge did not finish. It deleted %s before the error.", plural(r.deleted, "row"))
	case nothing && kept > 0 && r.Erases():
		return fmt.Sprintf("No row can be purged yet: %s must stay.", plural(kept, "matching row"))
	case nothing && kept > 0:
		return fmt.Sprintf("No row can be purged: %s must stay.", plural(kept, "old row"))
	case nothing && r.Erases() && (r.others == 0 || r.OlderThan == 0):
		return "Nothing to purge: no row matches. Kafka may still have the events of rows that were purged earlier."
	case nothing:
		return "Nothing to purge: no row is old enough."
	case r.DryRun:
		return "Dry run: would purge " + removed + keep + "."
	}
	return "Purged " + removed + didKeep + "."
}

// selectedRows lists an erasure's rows by table and topic.
func selectedRows(results []*purge.TableResult) (lines string) {
	for _, t := range results {
		for _, topic := range slices.Sorted(maps.Keys(t.Selected.Topics)) {
			where := fmt.Sprintf("for topic %q", topic)
			if topic == "" {
				where = "without a valid topic"
			}
			lines += fmt.Sprintf("  %s: %s %s\n", t.Table, plural(t.Selected.Topics[topic], "matching row"), where)
		}
	}
	return lines
}

// tableLines lists the tables that have old rows.
func (r *purgeReport) tableLines() (lines string) {
	format := "  %s: %d purged, %d kept\n"
	if r.DryRun {
		format = "  %s: %d to purge, %d to keep\n"
	}
	for _, t := range r.results {
		if t.Deleted+t.Kept.Total() > 0 {
			lines += fmt.Sprintf(format, t.Table, t.Deleted, t.Kept.Total())
		}
	}
	return lines
}

// keptReasons explains why rows were kept.
var keptReasons = map[purge.Reason]string{
	purge.Reason(evidence.ReasonPending): "not published yet",
	purge.Reason(evidence.ReasonParked):  "waiting in the dead-letter topic, and not published yet",
	purge.Reason(evidence.ReasonSkipped): "never published, because an operator skipped or dropped the event",
	purge.Reason(evidence.ReasonLeftOut): "never published by outboxd, because the row is older than the first start, or than a change of the row filter or row id",
	purge.Reason(evidence.ReasonGap):     "possibly never published, because outboxd did not read a part of the database's log",
	purge.Unverified:                     "possibly never published; the checkpoint does not say, as after a takeover from another relay, a recovery or many updates",
	purge.Reason(evidence.ReasonAltered): "updated after the event was published, so Kafka has the earlier values",
	purge.Missing:                        "Kafka does not have the event",
	purge.Earlier:                        "published before the topic, key or cluster changed, and not in today's topic",

	database.DoubtFiltered: "possibly never published, because of the publication's row filter",
	database.DoubtUnlogged: "possibly never published, because outboxd has not seen the row in the database's log",
	database.DoubtAttached: "possibly never published, because the row may be older than the ATTACH PARTITION of its table",
	purge.NoID:             "the id is NULL",
	purge.Locked:           "another session had locked or changed the row",
}

// notesOn returns sentences about a table's partitions, its rows without an age, and whatever stands in the way.
func (r *purgeReport) notesOn(t *purge.TableResult) (sentences []string) {
	dropped, kept := "Dropped", "Kept"
	if r.DryRun {
		dropped, kept = "Would drop", "Would keep"
	}
	for _, partition := range t.Partitions {
		if partition.Dropped {
			sentences = append(sentences, fmt.Sprintf("%s partition %s of %s.", dropped, partition.Name, t.Table))
		} else {
			sentences = append(sentences, fmt.Sprintf("%s partition %s of %s: %s.", kept, partition.Name, t.Table, partition.Reason))
		}
	}
	if t.Undated != nil {
		sentences = append(sentences, fmt.Sprintf("%s has %s.", t.Table, purge.DescribeUndated(*t.Undated)))
	}
	if t.Note != "" {
		sentences = append(sentences, fmt.Sprintf("In %s, %s.", t.Table, t.Note))
	}
	return sentences
}

// meaning says whether events are at risk.
func (r *purgeReport) meaning() (sentences []string) {
	if r.ArchiveTo != "" && r.deleted > 0 && !r.DryRun {
		sentences = append(sentences, "The purged rows were copied to "+r.ArchiveTo+".")
	}
	for _, o := range purge.OtherLosses(r.results) {
		sentences = append(sentences, "Kafka lacks "+o.Events+".")
	}
	switch {
	case !r.complete:
	case purge.MissingError(r.results) != nil:
		sentences = append(sentences, "Consumers may lack the missing events. Do not delete their rows, which may be the only copy.")
	case purge.UnloggedError(r.results) != nil:
		sentences = append(sentences, "Some rows reached the table without passing through the log, so consumers lack their events. Do not delete them: they are the only copy.")
	case r.deleted == 0 && r.kept.Total() == 0:
	case r.IncludeLeftOut || !r.Boundary.IsZero() || len(r.GiveUp) > 0:
		sentences = append(sentences, "Purging deletes only delivered rows, and those that your flags allow.")
	case r.deleted > 0 && !r.DryRun:
		sentences = append(sentences, "Every purged row had been delivered, so the purge has lost no event.")
	default:
		sentences = append(sentences, "Purging deletes only delivered rows, so it puts no event at risk.")
	}
	return sentences
}

// steps says what to do about the rows that stay. An erasure's steps do not repeat its selection, because they are
// logged with --json.
func (r *purgeReport) steps() (steps fault.Advice) {
	add := func(more fault.Advice) {
		for _, step := range more.Fix {
			if !slices.ContainsFunc(steps.Fix, func(s fault.Step) bool { return s.String() == step.String() }) {
				steps.Fix = append(steps.Fix, step)
			}
		}
	}
	var fixes fault.Advice
	var offers []evidence.Offer
	var waivers, undated []string
	for _, t := range r.results {
		fixes = fault.Join(fixes, t.Fix())
		for _, offer := range t.Offers { // it may have rows of several tables
			if !slices.ContainsFunc(offers, func(o evidence.Offer) bool { return o.Name == offer.Name }) {
				offers = append(offers, offer)
			}
		}
		if t.Waiver != "" && !r.Erases() { // the command would delete every delivered row
			waivers = append(waivers, t.Waiver)
		}
		if t.Undated != nil {
			undated = append(undated, t.UndatedCommand)
		}
	}
	if r.kept[purge.Reason(evidence.ReasonGap)] == 0 { // or else its recovery comes first, which publishes these too
		add(evidence.Advise(evidence.MissingOffers(offers), r.repeatedFlags()))
	}
	add(fixes)
	add(evidence.Advise(offers, r.repeatedFlags()))
	if len(waivers) > 0 {
		add(fault.Run(purge.WaiverText, waivers...))
	}
	if len(undated) > 0 {
		add(purge.UndatedFix(undated...))
	}
	if r.kept[purge.Reason(evidence.ReasonSkipped)] > 0 {
		add(r.skippedStep())
	}
	if r.Erases() && r.kept[purge.Reason(evidence.ReasonParked)] > 0 {
		add(fault.Do("A release would publish the data that you are erasing, so drop the parked events unless consumers need them."))
	}
	if r.Erases() && r.kept.Total() > 0 {
		add(fault.Do("Then run this purge again, until no matching row stays."))
	}
	return steps
}

func (r *purgeReport) skippedStep() fault.Advice {
	const text = "outboxd never deletes the row of a skipped event. If nobody needs it, delete it with SQL"
	if len(r.remains.DeleteSkipped) > 0 {
		return fault.SQL(text+":", r.remains.DeleteSkipped...)
	}
	return fault.Do("%s.", text)
}

// repeatedFlags returns the flags that a suggested purge must have too, so that it deletes nothing that this one keeps.
func (o purgeOptions) repeatedFlags() string {
	if o.Erases() { // without an age, the command deletes nothing itself
		return ""
	}
	flags := " --older-than " + cmdline.ShellWord(o.olderThan)
	if o.table != "" {
		flags += " --table " + cmdline.ShellWord(o.table)
	}
	if o.ArchiveTo != "" {
		flags += " --archive-to " + cmdline.ShellWord(o.ArchiveTo)
	}
	return flags
}

// question asks for the operator's confirmation. offers are those that --give-up names, and selected has an erasure's rows.
func (o purgeOptions) question(connector string, offers []evidence.Offer, selected []*purge.TableResult) string {
	var text string
	if len(offers) > 0 {
		text = display.Wrap("--give-up lets this and any later purge delete the rows of "+eventsOf(offers)+". Kafka may have no other copy of those events.") + boundsOf(offers)
	}
	which := fmt.Sprintf("that connector %q has delivered", connector)
	if o.IncludeLeftOut {
		which += ", or has left out and never published"
	}
	switch {
	case o.OnlyGiveUp:
		return text + "This command deletes nothing itself. Go on?"
	case o.Erases():
		return "These rows match:\n" + selectedRows(selected) + text + "Delete those " + which + "?"
	}
	return text + fmt.Sprintf("Delete the rows of %s that are older than %s, and %s?", cmp.Or(o.table, "the outbox tables"), o.olderThan, which)
}

// givenUpText is the result of --give-up without --older-than.
func (o purgeOptions) givenUpText(offers []evidence.Offer) string {
	switch {
	case len(offers) == 0:
		return display.Wrap("Nothing was changed: purging was already allowed to delete the rows of " + strings.Join(o.GiveUp, " and ") + ".")
	case o.DryRun:
		return display.Wrap("Dry run: would let purging delete the rows of " + eventsOf(offers) + ".")
	}
	return display.Wrap("From now on, purging may delete the rows of "+eventsOf(offers)+".",
		"No row was deleted yet: that happens once they are old enough. Nothing is left to do.")
}

func eventsOf(offers []evidence.Offer) string {
	var events []string
	for _, offer := range offers {
		events = append(events, offer.Events)
	}
	return strings.Join(events, ", and of ")
}

func boundsOf(offers []evidence.Offer) (text string) {
	for _, offer := range offers {
		text += display.Format(offer.Bounds().Fix)
	}
	return text
}
