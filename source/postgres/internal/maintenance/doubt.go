package maintenance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// doubtRule decides which rows of one leaf entered the log.
//
// It goes by a row's xmin. Say that transaction 100 attached the leaf. A row with xmin 90 was there before, and has
// bypassed the log. A row with xmin 110 was either inserted afterwards, or is an earlier row that was updated. It stays
// in doubt unless the leaf was attached empty, the row was never updated, or its creation time is after the ATTACH.
//
// Likewise, a row that passes the row filter now may have been moved into it by an update.
type doubtRule struct {
	doubtForAll string // if not empty, every row gets this doubt

	attachedBy    xid       // the transaction of the ATTACH; 0 if the leaf has always been part of the outbox table
	attachedEmpty bool      // the leaf has no rows from before then
	attachedAt    time.Time // zero if unknown

	mutableFilter      bool // the row filter uses a column that may be updated
	neverUpdatedBefore xid  // rows with an earlier xmin were never updated; 0 if unknown
}

// doubt says why a row may have bypassed the log, or returns "" if it entered it.
func (r doubtRule) doubt(xmin xid, created time.Time, passesFilter bool) string {
	if r.doubtForAll != "" {
		return r.doubtForAll
	}

	neverUpdated := r.neverUpdatedBefore != 0 && xmin.before(r.neverUpdatedBefore)
	mayHaveEnteredFilter := r.mutableFilter && !neverUpdated
	if !passesFilter || mayHaveEnteredFilter {
		return database.DoubtFiltered
	}

	if !r.wasAttached() {
		return ""
	}
	if !r.attachedBy.before(xmin) { // an earlier row
		return database.DoubtAttached
	}
	// The row was written after the ATTACH. That may have been an update of a row that the leaf already had, unless one
	// of these rules it out.
	createdLater := !r.attachedAt.IsZero() && created.After(r.attachedAt)
	if r.attachedEmpty || neverUpdated || createdLater {
		return ""
	}
	return database.DoubtAttached
}

// wasAttached reports whether an ATTACH may have brought rows of the leaf into the outbox table.
func (r doubtRule) wasAttached() bool { return r.attachedBy != 0 }

// mayHoldEarlierRows reports whether the leaf was attached, and is not known to have been empty then.
func (r doubtRule) mayHoldEarlierRows() bool { return r.wasAttached() && !r.attachedEmpty }

// history derives the rules of one table's leaves, and caches the evidence. That has three sources:
//
//   - The leaf's rows show whether it was attached empty, but only until they are updated (inspectAttachment).
//   - The attachNote lists the leaves that had no earlier rows before marking first updated them.
//   - The server's statistics show whether the leaf has had any update (updateWatch).
type history struct {
	*maintained
	mutableFilter bool                    // as in doubtRule
	attachments   map[uint32]attachment   // by the leaf's OID
	updates       map[uint32]*updateWatch // by the leaf's OID
}

// attachment is what is known about a leaf at the time of one ATTACH.
type attachment struct {
	attachedBy xid       // the transaction of the ATTACH
	empty      bool      // the leaf had no rows then
	at         time.Time // when the ATTACH committed; zero if unknown, or not comparable with the rows' creation times
}

// newHistory returns a history without evidence yet. It assumes that a row's id, creation time, key and aggregate are
// never updated, so the row filter is mutable only if it uses some other column.
func newHistory(t *maintained) *history {
	fixed := append([]string{t.outbox.ID.Name, t.outbox.Created.Name}, t.keyColumns...)
	if t.cfg.Aggregate != nil {
		aggregate, _ := t.cfg.Aggregate(t.outbox.Table)
		fixed = append(fixed, aggregate...)
	}
	mutableFilter := slices.ContainsFunc(t.columns, func(c column) bool {
		return !slices.Contains(fixed, c.Name) && maintain.Postgres.Mentions(t.rowFilter, c.Name)
	})
	return &history{
		maintained:    t,
		mutableFilter: mutableFilter,
		attachments:   map[uint32]attachment{},
		updates:       map[uint32]*updateWatch{},
	}
}

// ruleFor returns the rule of the leaf with that OID. It gathers the cheap evidence first, and the rest only if needed.
func (h *history) ruleFor(ctx context.Context, relations map[uint32]*relation, oid uint32) (_ doubtRule, err error) {
	leaf := relations[oid]
	switch {
	case leaf == nil: // detached since its rows were read
		return doubtRule{doubtForAll: database.DoubtAttached}, nil
	case leaf.Unlogged || leaf.Kind != kindTable:
		return doubtRule{doubtForAll: database.DoubtUnlogged}, nil
	}

	r := doubtRule{mutableFilter: h.mutableFilter, attachedBy: lastAttach(relations, leaf)}
	if r.wasAttached() {
		a, err := h.cachedAttachment(ctx, leaf, r.attachedBy)
		if err != nil {
			return doubtRule{}, err
		}
		r.attachedEmpty = a.empty
		r.attachedAt = a.at
	}

	// If the rows do not show that the leaf was attached empty, the attach note may.
	if r.mayHoldEarlierRows() {
		r.attachedEmpty, err = h.note.has(ctx, h.noteEntry(leaf, r.attachedBy), time.Time{})
		if err != nil {
			return doubtRule{}, err
		}
	}

	// If doubt remains, ask the server's statistics which rows were never updated.
	if r.mutableFilter || r.mayHoldEarlierRows() {
		r.neverUpdatedBefore, err = h.neverUpdatedBefore(ctx, leaf)
		if err != nil {
			return doubtRule{}, err
		}
	}

	if watch := h.updates[oid]; r.mayHoldEarlierRows() && watch != nil && watch.failed() {
		// The updates may be those of marking, which would have added the leaf to the note first. So look again, in a
		// copy of the note that was read after the updates were seen.
		r.attachedEmpty, err = h.note.has(ctx, h.noteEntry(leaf, r.attachedBy), watch.failedAt)
		if err != nil {
			return doubtRule{}, err
		}
	}
	return r, nil
}

// cachedAttachment is inspectAttachment, which it calls only once for each ATTACH of a leaf.
func (h *history) cachedAttachment(ctx context.Context, leaf *relation, attachedBy xid) (attachment, error) {
	if known := h.attachments[leaf.OID]; known.attachedBy == attachedBy {
		return known, nil
	}
	inspected, err := h.inspectAttachment(ctx, leaf, attachedBy)
	if err != nil {
		return attachment{}, err
	}
	h.attachments[leaf.OID] = inspected
	return inspected, nil
}

// probeBlocks is how much of a leaf is searched for rows from before its ATTACH. They were written first.
const probeBlocks = 1000

// inspectAttachment finds out whether a leaf was attached empty, and when.
//
// If one transaction created and attached the leaf, as pg_partman does, only that transaction can have written to it
// before the ATTACH. The leaf then counts as empty unless it has a row whose xmin is that transaction. This is wrong in
// one case: if the transaction did load rows, and every one of them has been updated since.
func (h *history) inspectAttachment(ctx context.Context, leaf *relation, attachedBy xid) (attachment, error) {
	inLeaf, _, err := h.leafConditionAndSize(ctx, leaf)
	if err != nil {
		return attachment{}, err
	}

	// Ask whether the first blocks have a row from no later than the ATTACH, and when the ATTACH committed, if the
	// server records that.
	const query = `SELECT EXISTS (SELECT FROM %s WHERE %s AND ctid < '(%d,0)' AND age(xmin) >= age('%d'::xid)),
		CASE WHEN current_setting('track_commit_timestamp')::bool THEN %s END`
	commitTime := table.Micros(fmt.Sprintf("pg_xact_commit_timestamp('%d')", attachedBy))
	rows, err := h.query(ctx, fmt.Sprintf(query, h.from, inLeaf, probeBlocks, attachedBy, commitTime))
	if err != nil {
		return attachment{}, err
	}

	noEarlierRow := string(rows[0][0]) == "f"
	a := attachment{attachedBy: attachedBy, empty: leaf.CreatedBy == attachedBy && noEarlierRow}
	if h.column(h.outbox.Created.Name).Base == pgtype.TimestamptzOID { // a local time may appear later than it is
		a.at, err = maintain.ParseMicros(rows[0][1])
	}
	return a, err
}

// neverUpdatedBefore returns a transaction such that the leaf's rows with an earlier xmin were never updated, or 0 if
// none is known. The first call for a leaf may wait for statisticsDelay.
func (h *history) neverUpdatedBefore(ctx context.Context, leaf *relation) (xid, error) {
	if h.updates[leaf.OID] == nil {
		if err := h.watchUpdates(ctx); err != nil {
			return 0, err
		}
	}
	watch := h.updates[leaf.OID]
	if watch == nil || watch.failed() { // nil if the leaf needs no watch
		return 0, nil
	}

	current, err := h.readStatistics(ctx, leaf)
	if err != nil {
		return 0, err
	}
	wasReset := current.Inserts < watch.minInserts
	if current.Updates > 0 || wasReset {
		watch.failedAt = time.Now()
		return 0, nil
	}

	watch.advanceProof(current)
	return watch.provenBefore, nil
}

// watchUpdates starts a watch on each leaf that needs one and has none. It then waits until the statistics have caught
// up. All leaves are started together so that there is only one such wait.
func (h *history) watchUpdates(ctx context.Context) error {
	relations, err := h.relations(ctx)
	if err != nil {
		return err
	}
	started := map[uint32]*updateWatch{}
	var wait time.Duration
	for oid, leaf := range relations {
		if leaf.Kind != kindTable || h.updates[oid] != nil {
			continue
		}
		if !h.mutableFilter && lastAttach(relations, leaf) == 0 { // an update of this leaf hides nothing
			continue
		}
		started[oid], err = h.startWatch(ctx, leaf)
		if err != nil {
			return err
		}
		if !started[oid].failed() {
			wait = statisticsDelay
		}
	}

	select {
	case <-time.After(wait):
		maps.Copy(h.updates, started)
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// startWatch returns a watch that expects a reported insert for each row that exists or was deleted; see statistics.
func (h *history) startWatch(ctx context.Context, leaf *relation) (*updateWatch, error) {
	before, err := h.readStatistics(ctx, leaf)
	if err != nil {
		return nil, err
	}
	if before.Updates > 0 {
		return &updateWatch{failedAt: time.Now()}, nil
	}

	count, err := h.countLeafRows(ctx, leaf)
	if err != nil {
		return nil, err
	}
	return &updateWatch{minInserts: count + before.Deletes, pendingBefore: before.NextXID, pendingAt: time.Now()}, nil
}

func (h *history) countLeafRows(ctx context.Context, leaf *relation) (int64, error) {
	inLeaf, _, err := h.leafConditionAndSize(ctx, leaf)
	if err != nil {
		return 0, err
	}
	rows, err := h.query(ctx, "SET LOCAL enable_seqscan = on", fmt.Sprintf("SELECT count(*) FROM %s WHERE %s", h.from, inLeaf))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(rows[0][0]), 10, 64)
}

// updateWatch proves that rows of a leaf were never updated. An UPDATE gives an earlier row a new xmin, and can make a
// row pass the row filter although its insert did not. The row shows no sign of either, but the server's statistics
// count the updates of each leaf. The watch follows them for as long as they show none.
//
// The statistics lag. Say that every finished transaction has an ID below 500 now. If the leaf's count of updates is
// still 0 after statisticsDelay, none of them updated it, so a row whose xmin is below 500 is as it was inserted.
type updateWatch struct {
	failedAt     time.Time // when the leaf was found updated, or its statistics incomplete
	provenBefore xid       // no earlier transaction updated the leaf
	minInserts   int64     // the statistics must show at least this many, or they were reset

	// pendingBefore is the 500 of the example, read at pendingAt. It replaces provenBefore after statisticsDelay.
	pendingBefore xid
	pendingAt     time.Time
}

// failed reports whether the watch can prove nothing about the leaf.
func (w *updateWatch) failed() bool { return !w.failedAt.IsZero() }

// advanceProof takes note of statistics that show no update. If the pending transaction has waited long enough, it
// becomes the proven one, and the wait begins for the next.
func (w *updateWatch) advanceProof(current statistics) {
	w.minInserts = current.Inserts
	if time.Since(w.pendingAt) >= statisticsDelay {
		w.provenBefore = w.pendingBefore
		w.pendingBefore = current.NextXID
		w.pendingAt = time.Now()
	}
}
