package histories

// An excuse is a reason why something that breaks the promise does not fail a history. The summary counts each one, so
// that none can quietly cover most of a run. docs/development/histories.md explains them.
type excuse string

const (
	givenUp                 excuse = "lost: given up with --accept-gap"
	abandoned               excuse = "lost: teardown --abandon"
	deletedUnread           excuse = "lost: deleted, and in no log"
	amongLeftOut            excuse = "lost: in no log, and taken for left out"
	undoneByRestore         excuse = "lost: undone by a restore"
	reorderAllowed          excuse = "reordered: the operator allowed it"
	snapshotOrder           excuse = "reordered: older than the first start"
	chosenSortKey           excuse = "reordered: by the operator's sort key"
	nothingContradictsIDs   excuse = "reordered: only the ids show an order"
	nothingContradictsTimes excuse = "reordered: by now(), after updates"
	successorsGone          excuse = "reordered: after events without row or record"
	repeatAllowed           excuse = "repeated: the operator allowed it"
	newPayload              excuse = "repeated: its payload was updated"
	reusedID                excuse = "repeated: another event has its id"
	relayRecordGone         excuse = "unprovable: another relay's, and no record"
	amongImported           excuse = "unprovable: among imported ids, no record"
	historyReplaced         excuse = "unprovable: table or checkpoint replaced"
	countSpoiled            excuse = "unprovable: deletions, lost log, no record"
	noKeys                  excuse = "unprovable: no key, lost log, no record"
	idsFellBack             excuse = "unprovable: lower ids after a purge"
	copyLooksTruncated      excuse = "undecided: lower ids in a swapped table"
	updateHidden            excuse = "purged or marked: updated, in another form"
)

var allExcuses = []excuse{
	givenUp, abandoned, deletedUnread, amongLeftOut, undoneByRestore,
	reorderAllowed, snapshotOrder, chosenSortKey, nothingContradictsIDs, nothingContradictsTimes, successorsGone,
	repeatAllowed, newPayload, reusedID,
	relayRecordGone, amongImported, historyReplaced, countSpoiled, noKeys, idsFellBack, copyLooksTruncated, updateHidden,
}

// excuse records that an event needs an excuse.
func (h *history) excuse(x excuse, e *event) {
	if h.excused[x] == nil {
		h.excused[x] = map[*event]bool{}
	}
	if !h.excused[x][e] {
		h.detail("excused (%s): %s", x, e)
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
