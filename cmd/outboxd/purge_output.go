package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/purge"
	"github.com/outboxd/outboxd/source"
)

// purgeTotal adds up the results of all tables.
type purgeTotal struct {
	deleted, kept int64 // rows
	dropped       int   // partitions
}

func sumPurge(results []*purge.TableResult) (total purgeTotal) {
	for _, r := range results {
		total.deleted += r.Deleted
		total.kept += r.Kept.Total()
		for _, partition := range r.Partitions {
			if partition.Dropped {
				total.dropped++
			}
		}
	}
	return total
}

// headline returns the first line of the output.
func (t purgeTotal) headline(dryRun, complete bool) string {
	removed := plural(t.deleted, "row")
	kept := plural(t.kept, "old row")
	if t.dropped > 0 {
		removed += " and " + plural(t.dropped, "partition")
	}
	nothing := t.deleted == 0 && t.dropped == 0
	switch {
	case !complete:
		return fmt.Sprintf("Unfinished: purged %s before an error. No data is at risk.", removed)
	case nothing && t.kept == 0:
		return "Nothing to purge: no row is old enough."
	case nothing:
		return fmt.Sprintf("Nothing to purge: %s must be kept.", kept)
	case dryRun:
		return fmt.Sprintf("Dry run: would purge %s, and keep %s.", removed, kept)
	}
	return fmt.Sprintf("Purged %s, and kept %s.", removed, kept)
}

// keptReasons explains why rows were kept.
var keptReasons = map[purge.Reason]string{
	purge.Reason(evidence.ReasonPending): "not delivered yet",
	purge.Reason(evidence.ReasonParked):  "in the dead-letter topic; see `outboxd parked list`",
	purge.Reason(evidence.ReasonSkipped): "skipped, or dropped while parked",
	purge.Reason(evidence.ReasonLeftOut): "left out at the first start, or older than a change of the row filter or row id; outboxd never published them, but if a poller did, --include-left-out deletes those of the first start",
	purge.Reason(evidence.ReasonGap):     "in the table when a part of the log was passed over; stop the connector and run `outboxd recover` to examine them",
	purge.Unverified:                     "older than the ledger, or left in doubt by a recovery or by many updates, and so possibly unpublished; run `outboxd verify` first; --since TIME or --from-id ID deletes those after the first start and any gap",
	purge.Reason(evidence.ReasonAltered): "changed after their insert, which is all that was published; `outboxd verify` lists them, and `outboxd replay --id ID` publishes one as it is now",
	purge.Reason(evidence.ReasonMissing): "Kafka has no record of them; run `outboxd verify`",

	source.DoubtFiltered: "may have been omitted by the publication's row filter",
	source.DoubtUnlogged: "the connector has not read them from the log",
	source.DoubtAttached: "may have been in a table before it was attached as a partition",
	purge.NoID:           "the id is NULL",
	purge.Locked:         "locked or changed by another session; run the command again",
}

// purgeText lists for each table what was deleted, and why the other old rows were kept.
func purgeText(results []*purge.TableResult, o purge.Options) string {
	deleted := "deleted"
	kept := "kept"
	dropped := "dropped"
	if o.DryRun {
		deleted = "would delete"
		kept = "would keep"
		dropped = "would drop"
	}
	var b strings.Builder
	for _, r := range results {
		fmt.Fprintf(&b, "%s: %s %s", r.Table, deleted, plural(r.Deleted, "row"))
		if o.ArchiveTo != "" {
			fmt.Fprintf(&b, " (archive: %s)", o.ArchiveTo)
		}
		fmt.Fprintf(&b, ", %s %s\n", kept, plural(r.Kept.Total(), "old row"))
		for _, reason := range slices.Sorted(maps.Keys(r.Kept)) {
			fmt.Fprintf(&b, "  %d %s: %s\n", r.Kept[reason], reason, keptReasons[reason])
		}
		for _, partition := range r.Partitions {
			if partition.Dropped {
				fmt.Fprintf(&b, "  %s partition %s\n", dropped, partition.Name)
			} else {
				fmt.Fprintf(&b, "  %s partition %s: %s\n", kept, partition.Name, partition.Reason)
			}
		}
		if r.Note != "" {
			fmt.Fprintf(&b, "  note: %s\n", r.Note)
		}
	}
	return b.String()
}
