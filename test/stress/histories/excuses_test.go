package histories

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// An excuse is a reason why something that breaks the promise does not fail a history. The summary counts each one, so
// that none can quietly cover most of a run, and the manual must admit each one to its readers.
type excuse struct {
	name   string
	page   string // of the manual
	phrase string // with which that page states the limit
}

var allExcuses []*excuse

// statedIn returns an excuse whose limit a page states with the phrase.
func statedIn(page, name, phrase string) *excuse {
	x := &excuse{name, page, phrase}
	allExcuses = append(allExcuses, x)
	return x
}

const lossesPage = "reference/losses.md"

// listedAs returns an excuse for a lost event, which needs a row of losses.md. The row's first cell has the phrase.
func listedAs(name, phrase string) *excuse { return statedIn(lossesPage, name, phrase) }

// falseAlarm returns an excuse for a delivered row that looks lost. The manual has one rule for all of them.
func falseAlarm(name string) *excuse {
	return statedIn(lossesPage, name, "a delivered row can look lost")
}

var (
	givenUp         = listedAs("lost: in an accepted gap", "Accept a gap")
	givenUpInPurge  = listedAs("lost: given up with purge --give-up", "Give up a loss or a move")
	declaredRead    = listedAs("lost: its move was given up before", "Give up a loss or a move")
	abandoned       = listedAs("lost: teardown --abandon", "Abandon a connector's events")
	deletedUnread   = listedAs("lost: deleted, and in no log", "The log is lost, and the unread rows are deleted")
	amongLeftOut    = listedAs("lost: in no log, and taken for left out", "takes such rows for ones that it has read")
	hiddenByMove    = listedAs("lost: in no log, and hidden by a move", "takes such rows for ones that it has read")
	uncounted       = listedAs("lost: in no log, and not shown by the tally", "takes such rows for ones that it has read")
	passedOverTwin  = listedAs("lost: passed over, with an id from before a restore", "A row that was never published")
	unloggedTwin    = listedAs("lost: in no log, with a delivered event's id", "A row that was never published")
	undoneByRestore = listedAs("lost: undone by a restore", "A restore or a failover undoes a transaction")
	wrongTopicInUse = listedAs("lost: the wrong topic is still in use", "The connector publishes to a wrong topic")
	endRegained     = listedAs("lost: the topic has regained its end", "regains its length")
	noEnd           = listedAs("lost: the topic had no end", "has not written to it since")
	failback        = listedAs("lost: expired before a failback", "The connector fails over to such a mirror")

	looksLikeMove     = statedIn(lossesPage, "kept but verified: it looks like a move", "that looks like a planned move")
	copyWithoutRows   = statedIn(lossesPage, "kept but verified: a copy without rows", "the copied records or their rows are gone")
	copyWithoutKeys   = statedIn(lossesPage, "kept but verified: a copy without keys", "neither a creation time nor integer ids in commit order")
	copyOfLateRecords = statedIn(lossesPage, "kept but verified: a copy of late records", "timestamps are not their commit times")
	updateHidden      = statedIn("operate/purge.md", "purged or marked: updated, in another form", "an earlier format or was written by another relay")
	updateOutlived    = statedIn("operate/purge.md", "purged or marked: updated, and no record", "cannot see an update if the record has expired")

	reorderAllowed          = statedIn("operate/recovery.md", "reordered: the operator allowed it", "Publishes the missing event after the later one")
	snapshotOrder           = statedIn("guarantees.md", "reordered: older than the first start", "Rows that are read from the table have no commit order")
	chosenSortKey           = statedIn("reference/snapshots.md", "reordered: by the operator's sort key", "only as well ordered as the *sort key*")
	nothingContradictsIDs   = statedIn("reference/snapshots.md", "reordered: only the ids show an order", "A later event can then have a lower id")
	nothingContradictsTimes = statedIn("guarantees.md", "reordered: by now(), after updates", "only a commit time proves that it is right")
	successorsGone          = statedIn("operate/recovery.md", "reordered: after events without row or record", "both the row and the record of the later event are gone")
	successorUnrecognized   = statedIn("operate/recovery.md", "reordered: after an updated row of a swapped table", "its row was updated and the table was swapped")
	repeatAllowed           = statedIn("operate/recovery.md", "repeated: the operator allowed it", "Consumers may see duplicates")
	newPayload              = statedIn("operate/recovery.md", "repeated: its payload was updated", "published as it is now, including any updates")

	oneMillisecond = statedIn("operate/verify.md", "out of order: one millisecond, and one update", "committed in the same millisecond")

	reusedID           = falseAlarm("repeated: another event has its id")
	cameBack           = falseAlarm("repeated: the connector came back")
	topicRefilled      = falseAlarm("repeated: its topic was deleted")
	relayRecordGone    = falseAlarm("unprovable: another relay's, and no record")
	amongImported      = falseAlarm("unprovable: among imported ids, no record")
	historyReplaced    = falseAlarm("unprovable: table or checkpoint replaced")
	countSpoiled       = falseAlarm("unprovable: deletions, lost log, no record")
	noKeys             = falseAlarm("unprovable: no key, lost log, no record")
	idsFellBack        = falseAlarm("unprovable: lower ids after a purge")
	looksRefilled      = falseAlarm("unprovable: new payload type, lost log")
	takenForAltered    = falseAlarm("altered: both relays' event, and a wrong topic")
	copyLooksTruncated = falseAlarm("undecided: lower ids in a swapped table")
)

func TestManualAdmitsEveryExcuse(t *testing.T) {
	read := func(page string) string {
		text, err := os.ReadFile("../../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for _, x := range allExcuses {
		if !strings.Contains(read(x.page), x.phrase) {
			t.Errorf("%s does not say %q, on which the excuse %q rests", x.page, x.phrase, x.name)
		}
		row := regexp.MustCompile(`(?m)^\| [^|\n]*` + regexp.QuoteMeta(x.phrase))
		if strings.HasPrefix(x.name, "lost: ") && (x.page != lossesPage || !row.MatchString(read(x.page))) {
			t.Errorf("the excuse %q is for a lost event, but is not a row of %s", x.name, lossesPage)
		}
		if !strings.Contains(strings.ReplaceAll(read("development/histories.md"), "`", ""), "\n| "+x.name+" |") {
			t.Errorf("histories.md does not explain the excuse %q", x.name)
		}
	}
}

// excuse records that an event needs an excuse.
func (h *history) excuse(x *excuse, e *event) {
	if h.excused[x] == nil {
		h.excused[x] = map[*event]bool{}
	}
	if !h.excused[x][e] {
		h.detail("excused (%s): %s", x.name, e)
	}
	h.excused[x][e] = true
}

// excuseLosses records why the events that never arrived are not owed. Rows that a first start omits and rejected events
// are no losses, because the operator named them.
func (h *history) excuseLosses() {
	for _, e := range h.events {
		switch {
		case !e.committed || e.delivered():
		case e.undone:
			h.excuse(undoneByRestore, e)
		case e.givenUp != nil:
			h.excuse(givenUp, e)
		case e.excluded == byTeardown:
			h.excuse(abandoned, e)
		case e.excluded == "" && e.deletedByApp && !e.inLog():
			h.excuse(deletedUnread, e)
		}
	}
}
