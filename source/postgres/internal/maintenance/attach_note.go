package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
)

// A table can already have rows when it is attached to an outbox as a partition. Those earlier rows were never
// published, so they must not be purged as delivered. This file remembers the partitions that have none.
//
// A leaf is a partition that is not partitioned itself. Marking is the UPDATE with which outboxd flags delivered rows.
// A history (doubt.go) gathers what is known about the leaves of one outbox table.
//
// An earlier row can be recognized by its xmin, the transaction that last wrote it, but only until it is updated:
//
//	transaction 90 inserts row A;  100 attaches the table;  110 inserts row B;  120 updates both
//
// Both rows now have xmin 120, and may even look marked, but only B was delivered. Marking therefore examines each
// attached leaf before its first UPDATE, and stores the result. That stays true, because an earlier row can only arrive
// with another ATTACH.

// attachNote is the list, stored beside the checkpoint, of the leaves that hold no rows from before their ATTACH.
type attachNote struct {
	load func(context.Context) (string, error) // nil if there is no store
	save func(context.Context, string) error

	entries  []string // see noteEntry
	loadedAt time.Time
}

// loadUnlessNewerThan loads the note, unless it was loaded after the given time. With the zero time, any copy will do.
func (n *attachNote) loadUnlessNewerThan(ctx context.Context, after time.Time) error {
	if n.load == nil || n.loadedAt.After(after) {
		return nil
	}
	began := time.Now()
	text, err := n.load(ctx)
	if err != nil {
		return fmt.Errorf("read the list of attached partitions: %w", err)
	}
	n.entries = strings.Fields(text)
	n.loadedAt = began
	return nil
}

// noteEntry returns the entry for one ATTACH of a leaf: "table OID/leaf OID/transaction".
func (h *history) noteEntry(leaf *relation, attachedBy xid) string {
	return fmt.Sprintf("%d/%d/%d", h.oid, leaf.OID, attachedBy)
}

// lookUpInNote reports whether the note, as it was at some point after the given time, lists an ATTACH.
func (h *history) lookUpInNote(ctx context.Context, leaf *relation, attachedBy xid, after time.Time) (bool, error) {
	if err := h.note.loadUnlessNewerThan(ctx, after); err != nil {
		return false, err
	}
	return slices.Contains(h.note.entries, h.noteEntry(leaf, attachedBy)), nil
}

// examineTimeout limits how long reading the new leaves delays marking. One that takes longer is not noted.
const examineTimeout = 5 * time.Second

// noteAttachments examines the attached leaves that are new to this session, and notes those without earlier rows.
func (h *history) noteAttachments(ctx context.Context) error {
	if !h.partitioned || h.note.save == nil {
		return nil
	}
	if h.rowSecurity { // a policy could hide the earlier rows
		return nil
	}
	relations, err := h.relations(ctx)
	if err != nil {
		return err
	}

	current, unnoted, err := h.findAttachedLeaves(ctx, relations)
	if err != nil {
		return err
	}
	found, err := h.withoutEarlierRows(ctx, unnoted)
	if err != nil {
		return err
	}
	if len(found) > 0 {
		if err := h.addToNote(ctx, found, current); err != nil {
			return err
		}
	}
	h.examined = current
	return nil
}

// findAttachedLeaves finds the leaves among relations that were attached after their creation. current has the entries
// of them all. unnoted has those that are neither in the note nor examined yet, with the transaction of their ATTACH.
func (h *history) findAttachedLeaves(
	ctx context.Context,
	relations map[uint32]*relation,
) (current map[string]bool, unnoted map[*relation]xid, _ error) {
	current = map[string]bool{}
	unnoted = map[*relation]xid{}
	for _, leaf := range relations {
		attachedBy := lastAttach(relations, leaf)
		isAttachedLeaf := leaf.Kind == kindTable && attachedBy != 0
		if !isAttachedLeaf {
			continue
		}
		if attachedBy == leaf.CreatedBy { // inspectAttachment needs no note for this case
			continue
		}
		entry := h.noteEntry(leaf, attachedBy)
		current[entry] = true
		if h.examined[entry] {
			continue
		}
		noted, err := h.lookUpInNote(ctx, leaf, attachedBy, time.Time{}) // a copy of the note of any age will do
		if err != nil {
			return nil, nil, err
		}
		if !noted {
			unnoted[leaf] = attachedBy
		}
	}
	return current, unnoted, nil
}

// addToNote saves new entries, and removes those of this table that are no longer current.
func (h *history) addToNote(ctx context.Context, found []string, current map[string]bool) error {
	if err := h.note.loadUnlessNewerThan(ctx, time.Now()); err != nil {
		return err
	}
	entries := slices.DeleteFunc(slices.Concat(h.note.entries, found), func(entry string) bool {
		return strings.HasPrefix(entry, fmt.Sprintf("%d/", h.oid)) && !current[entry]
	})
	slices.Sort(entries)
	entries = slices.Compact(entries)
	if err := h.note.save(ctx, strings.Join(entries, " ")); err != nil {
		return fmt.Errorf("save the list of attached partitions: %w", err)
	}
	h.note.entries = entries
	return nil
}

// withoutEarlierRows returns the entries of the leaves that provably hold no row from before their ATTACH. attached has
// the transaction that attached each leaf.
//
// An empty leaf qualifies at once. In any other, every xmin must be later than the ATTACH, and the server's statistics
// must show that no UPDATE has changed an xmin. A reset of the statistics would hide updates, but it also loses
// inserts: a leaf with 70 rows and 30 deletes must show at least 100.
func (h *history) withoutEarlierRows(ctx context.Context, attached map[*relation]xid) (entries []string, _ error) {
	newestFirst := slices.SortedFunc(maps.Keys(attached), func(a, b *relation) int {
		return cmp.Compare(b.OID, a.OID)
	})
	deadline := time.Now().Add(examineTimeout)
	expectedInserts := map[*relation]int64{} // for the leaves with rows: how many inserts their statistics must show
	for _, leaf := range newestFirst {
		before, err := h.statistics(ctx, leaf)
		if err != nil {
			return nil, err
		}
		if before.Updates > 0 {
			continue
		}
		count, allLater, err := h.countLaterRows(ctx, leaf, attached[leaf], deadline)
		switch {
		case err != nil:
			return nil, err
		case allLater && count == 0:
			entries = append(entries, h.noteEntry(leaf, attached[leaf]))
		case allLater:
			expectedInserts[leaf] = count + before.Deletes
		}
	}
	if len(expectedInserts) == 0 {
		return entries, nil
	}

	// The statistics lag, so an update that preceded the count shows only after a while.
	if err := retry.Sleep(ctx, statisticsDelay); err != nil {
		return nil, err
	}
	for leaf, inserts := range expectedInserts {
		after, err := h.statistics(ctx, leaf)
		if err != nil {
			return nil, err
		}
		statisticsWereReset := after.Inserts < inserts
		if after.Updates == 0 && !statisticsWereReset {
			entries = append(entries, h.noteEntry(leaf, attached[leaf]))
		}
	}
	return entries, nil
}

// countLaterRows counts a leaf's rows. allLater is false unless it finds, before the deadline, that each was written
// after the transaction attachedBy.
func (h *history) countLaterRows(
	ctx context.Context,
	leaf *relation,
	attachedBy xid,
	deadline time.Time,
) (count int64, allLater bool, _ error) {
	timeout := time.Until(deadline).Milliseconds()
	if timeout <= 0 {
		return 0, false, nil
	}
	inLeaf, _, err := h.leafConditionAndSize(ctx, leaf)
	if err != nil {
		return 0, false, err
	}

	// The result is NULL if some row is not later. The age of a very old xmin wraps around and becomes negative.
	countIfAllLater := fmt.Sprintf(`
		SELECT CASE WHEN NOT EXISTS (SELECT FROM %s WHERE %s AND (age(xmin) < 0 OR age(xmin) >= age('%d'::xid)))
		            THEN (SELECT count(*) FROM %[1]s WHERE %[2]s) END`, h.fromItem(), inLeaf, attachedBy)
	rows, err := h.query(ctx,
		fmt.Sprintf("SET LOCAL statement_timeout = %d", timeout),
		"SET LOCAL enable_seqscan = on",
		countIfAllLater)
	switch {
	case timedOut(ctx, err):
		return 0, false, nil
	case err != nil:
		return 0, false, err
	case rows[0][0] == nil:
		return 0, false, nil
	}
	count, err = strconv.ParseInt(string(rows[0][0]), 10, 64)
	return count, true, err
}
