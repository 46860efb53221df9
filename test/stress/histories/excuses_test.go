package histories

import (
	"os"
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

// statedIn returns an excuse about order or repeats.
func statedIn(page, name, phrase string) *excuse {
	x := &excuse{name, page, phrase}
	allExcuses = append(allExcuses, x)
	return x
}

const lossesPage = "reference/losses.md"

// listedAs returns an excuse that is a row of losses.md. The row begins with the phrase.
func listedAs(name, phrase string) *excuse { return statedIn(lossesPage, name, "\n| "+phrase) }

var (
	givenUp           = listedAs("lost: given up with --accept-gap", "You skip or drop events")
	givenUpInPurge    = listedAs("lost: given up with purge --give-up", "You run `purge --give-up`")
	declaredRead      = listedAs("lost: its move was given up before", "You give up a move while")
	abandoned         = listedAs("lost: teardown --abandon", "You run `teardown --abandon`")
	deletedUnread     = listedAs("lost: deleted, and in no log", "The log is lost, and the application deletes the unread rows")
	amongLeftOut      = listedAs("lost: in no log, and taken for left out", "A session with `sql_log_bin=0` inserts rows into a table whose left-out rows")
	hiddenByMove      = listedAs("lost: in no log, and hidden by a move", "Rows have bypassed the log")
	uncounted         = listedAs("lost: in no log, and not shown by the tally", "A session with `sql_log_bin=0` inserts rows that the tally misses")
	passedOverTwin    = listedAs("lost: passed over, with an id from before a restore", "After a restore, new rows get ids")
	undoneByRestore   = listedAs("lost: undone by a restore", "A restore or a failover undoes a transaction")
	wrongTopicInUse   = listedAs("lost: the wrong topic is still in use", "The connector publishes to a wrong topic")
	hiddenByRetention = listedAs("lost: retention hid it before any purge", "Kafka loses records, and retention then")
	failback          = listedAs("lost: expired before a failback", "The connector fails over to a mirror")
	looksLikeMove     = listedAs("kept but verified: it looks like a move", "The first topic is wrong")
	copyWithoutRows   = listedAs("kept but verified: a copy without rows", "A mirror or a copy lacks the last records, and the rows of the copied ones")
	copyWithoutKeys   = listedAs("kept but verified: a copy without keys", "A mirror or a copy lacks the last records, and the table has no creation time")
	copyOfLateRecords = listedAs("kept but verified: a copy of late records", "A mirror or a copy lacks the last records, and the copied ones do not have their commit times")
	updateHidden      = listedAs("purged or marked: updated, in another form", "A row is updated, and its record has another form")
	updateOutlived    = listedAs("purged or marked: updated, and no record", "A row is updated, and its record expires")

	reorderAllowed          = statedIn("operate/recovery.md", "reordered: the operator allowed it", "Publishes the missing event after the later one")
	snapshotOrder           = statedIn("guarantees.md", "reordered: older than the first start", "Rows that are read from the table have no commit order")
	chosenSortKey           = statedIn("reference/snapshots.md", "reordered: by the operator's sort key", "only as well ordered as the *sort key*")
	nothingContradictsIDs   = statedIn("reference/snapshots.md", "reordered: only the ids show an order", "A later event can then have a lower id")
	nothingContradictsTimes = statedIn("guarantees.md", "reordered: by now(), after updates", "only a commit time proves that it is right")
	successorsGone          = statedIn("operate/recovery.md", "reordered: after events without row or record", "only while that event's row or record exists")
	successorUnrecognized   = statedIn("operate/recovery.md", "reordered: after an updated row of a swapped table", "its row was updated and the table was swapped")
	repeatAllowed           = statedIn("operate/recovery.md", "repeated: the operator allowed it", "Consumers may see duplicates")
	newPayload              = statedIn("operate/recovery.md", "repeated: its payload was updated", "published as it is now, including any updates")

	oneMillisecond = statedIn("operate/verify.md", "out of order: one millisecond, and one update", "committed in the same millisecond")

	reusedID           = listedAs("repeated: another event has its id", "Another event has the row's id")
	cameBack           = listedAs("repeated: the connector came back", "You move the connector back")
	topicRefilled      = listedAs("repeated: its topic was deleted", "The row's topic was deleted")
	relayRecordGone    = listedAs("unprovable: another relay's, and no record", "Another relay has published the row")
	amongImported      = listedAs("unprovable: among imported ids, no record", "Pooled or skewed ids mix the row")
	historyReplaced    = listedAs("unprovable: table or checkpoint replaced", "The checkpoint was deleted")
	countSpoiled       = listedAs("unprovable: deletions, lost log, no record", "The log is lost after the application has deleted rows")
	noKeys             = listedAs("unprovable: no key, lost log, no record", "The log is lost, and the table has neither")
	idsFellBack        = listedAs("unprovable: lower ids after a purge", "The log is lost after purging has deleted the highest id")
	looksRefilled      = listedAs("unprovable: new payload type, lost log", "The log is lost right after the payload's type has changed")
	takenForAltered    = listedAs("altered: both relays' event, and a wrong topic", "A cutover has a wrong first topic")
	copyLooksTruncated = listedAs("undecided: lower ids in a swapped table", "A table is swapped after its highest id")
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
