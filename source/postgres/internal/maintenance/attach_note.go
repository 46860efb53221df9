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

// attachNote is the note that lists the attached leaves without earlier rows.
//
// An earlier row can be recognized by its xmin, but only until it is updated:
//
//	transaction 90 inserts row A;  100 attaches the table;  110 inserts row B;  120 updates both
//
// Both rows now have xmin 120, and may even look marked, but only B was delivered. Marking therefore examines each
// attached leaf before its first UPDATE, and stores the result here. That stays true, because an earlier row can only
// arrive with another ATTACH.
type attachNote struct {
	load func(context.Context) (string, error) // nil if there is no store
	save func(context.Context, string) error

	entries  []string // see noteEntry
	loadedAt time.Time
}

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

// has reports whether the note, as it was at some point after the given time, has an entry. With the zero time, any
// copy will do.
func (n *attachNote) has(ctx context.Context, entry string, after time.Time) (bool, error) {
	if err := n.loadUnlessNewerThan(ctx, after); err != nil {
		return false, err
	}
	return slices.Contains(n.entries, entry), nil
}

// update adds entries for an outbox table, and removes those of its entries that are not current.
func (n *attachNote) update(ctx context.Context, tableOID uint32, added []string, current map[string]bool) error {
	if err := n.loadUnlessNewerThan(ctx, time.Now()); err != nil {
		return err
	}
	entries := slices.DeleteFunc(slices.Concat(n.entries, added), func(entry string) bool {
		return strings.HasPrefix(entry, fmt.Sprintf("%d/", tableOID)) && !current[entry]
	})
	slices.Sort(entries)
	entries = slices.Compact(entries)
	if err := n.save(ctx, strings.Join(entries, " ")); err != nil {
		return fmt.Errorf("save the list of attached partitions: %w", err)
	}
	n.entries = entries
	return nil
}

// noteEntry returns the entry for one ATTACH of a leaf: "table OID/leaf OID/transaction".
func (t *maintained) noteEntry(leaf *relation, attachedBy xid) string {
	return fmt.Sprintf("%d/%d/%d", t.oid, leaf.OID, attachedBy)
}

// leafExaminer keeps the attach note's entries for one table up to date.
type leafExaminer struct {
	*maintained
	examined map[string]bool // the entries of the ATTACHes that it has considered, whatever the result
}

// examineTimeout limits how long reading the new leaves delays marking. One that takes longer is not noted.
const examineTimeout = 5 * time.Second

// noteAttachments examines the attached leaves that are new to this session, and notes those without earlier rows.
func (e *leafExaminer) noteAttachments(ctx context.Context) error {
	if !e.partitioned || e.note.save == nil {
		return nil
	}
	if e.rowSecurity { // a policy could hide the earlier rows
		return nil
	}
	relations, err := e.relations(ctx)
	if err != nil {
		return err
	}

	current, unnoted, err := e.findAttachedLeaves(ctx, relations)
	if err != nil {
		return err
	}
	found, err := e.withoutEarlierRows(ctx, unnoted)
	if err != nil {
		return err
	}
	if len(found) > 0 {
		if err := e.note.update(ctx, e.oid, found, current); err != nil {
			return err
		}
	}
	e.examined = current
	return nil
}

// findAttachedLeaves finds the leaves among relations that were attached after their creation. current has the entries
// of them all. unnoted has those that are neither in the note nor examined yet, with the transaction of their ATTACH.
func (e *leafExaminer) findAttachedLeaves(
	ctx context.Context,
	relations map[uint32]*relation,
) (current map[string]bool, unnoted map[*relation]xid, _ error) {
	current = map[string]bool{}
	unnoted = map[*relation]xid{}
	for _, leaf := range relations {
		attachedBy := lastAttach(relations, leaf)
		if leaf.Kind != kindTable || attachedBy == 0 {
			continue
		}
		if attachedBy == leaf.CreatedBy { // inspectAttachment needs no note for this case
			continue
		}
		entry := e.noteEntry(leaf, attachedBy)
		current[entry] = true
		if e.examined[entry] {
			continue
		}
		noted, err := e.note.has(ctx, entry, time.Time{})
		if err != nil {
			return nil, nil, err
		}
		if !noted {
			unnoted[leaf] = attachedBy
		}
	}
	return current, unnoted, nil
}

// withoutEarlierRows returns the entries of the leaves that provably hold no earlier row. attached has the transaction
// that attached each leaf.
//
// An empty leaf qualifies at once. In any other, every xmin must be later than the ATTACH, and complete statistics must
// show that no UPDATE has changed an xmin. A reset of the statistics would hide updates, but it also loses inserts: a
// leaf with 70 rows and 30 deletes must show at least 100.
func (e *leafExaminer) withoutEarlierRows(ctx context.Context, attached map[*relation]xid) (entries []string, _ error) {
	newestFirst := slices.SortedFunc(maps.Keys(attached), func(a, b *relation) int {
		return cmp.Compare(b.OID, a.OID)
	})
	deadline := time.Now().Add(examineTimeout)
	expectedInserts := map[*relation]int64{} // for the leaves with rows: how many inserts their statistics must show
	for _, leaf := range newestFirst {
		before, err := e.readStatistics(ctx, leaf)
		if err != nil {
			return nil, err
		}
		if before.Updates > 0 {
			continue
		}
		count, allLater, err := e.countLaterRows(ctx, leaf, attached[leaf], deadline)
		switch {
		case err != nil:
			return nil, err
		case allLater && count == 0:
			entries = append(entries, e.noteEntry(leaf, attached[leaf]))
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
		after, err := e.readStatistics(ctx, leaf)
		if err != nil {
			return nil, err
		}
		if after.Updates == 0 && after.Inserts >= inserts {
			entries = append(entries, e.noteEntry(leaf, attached[leaf]))
		}
	}
	return entries, nil
}

// countLaterRows counts a leaf's rows. allLater is false unless it finds, before the deadline, that each was written
// after the transaction attachedBy.
func (e *leafExaminer) countLaterRows(ctx context.Context, leaf *relation, attachedBy xid, deadline time.Time) (count int64, allLater bool, _ error) {
	timeout := time.Until(deadline).Milliseconds()
	if timeout <= 0 {
		return 0, false, nil
	}
	inLeaf, _, err := e.leafConditionAndSize(ctx, leaf)
	if err != nil {
		return 0, false, err
	}

	// The result is NULL if some row is not later. The age of a very old xmin wraps around and becomes negative.
	countIfAllLater := fmt.Sprintf(`
		SELECT CASE WHEN NOT EXISTS (SELECT FROM %s WHERE %s AND (age(xmin) < 0 OR age(xmin) >= age('%d'::xid)))
		            THEN (SELECT count(*) FROM %[1]s WHERE %[2]s) END`, e.from, inLeaf, attachedBy)
	rows, err := e.query(ctx,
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
