package replay

import (
	"fmt"
	"hash/maphash"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/sortkey"
)

// keySet is a set of record keys, distinguished by table and topic. It holds 64-bit hashes; a collision can only
// hold a row back or refuse a replay.
type keySet map[uint64]struct{}

var keySeed = maphash.MakeSeed()

func keyHash(r *routedRow) uint64 {
	return maphash.Comparable(keySeed, [...]string{r.table.name, r.message.Topic, string(r.message.Key)})
}

func (s keySet) add(r *routedRow) { s[keyHash(r)] = struct{}{} }

func (s keySet) contains(r *routedRow) bool {
	_, ok := s[keyHash(r)]
	return ok
}

// maxTiedKeys bounds the memory for a table whose rows all have the same rank.
const maxTiedKeys = 1_000_000

// tieFinder detects two rows of one aggregate whose order is unknown. It remembers only the current table and rank.
type tieFinder struct {
	table *tableInfo
	rank  int64
	keys  keySet // of the rows with that rank
}

// add fails if an earlier row has the same record key and rank. It must be called in the order in which the rows are
// listed, and while the row has its original topic.
func (t *tieFinder) add(row *routedRow) error {
	if !row.orderMatters() {
		return nil
	}
	if t.table != row.table || t.rank != row.Rank {
		*t = tieFinder{table: row.table, rank: row.Rank, keys: keySet{}}
	}
	var reason string
	switch {
	case t.keys.contains(row):
		reason = fmt.Sprintf("event %q and another event of its aggregate have no known order", cmdline.EventID(row.id))
	case len(t.keys) >= maxTiedKeys:
		reason = fmt.Sprintf("more than %d of them have no known order", maxTiedKeys)
	default:
		t.keys.add(row)
		return nil
	}
	return orderError(row, reason)
}

// disputeFinder detects two rows of one aggregate that speak against the sort key. They can do so in these ways:
//
//   - By creation time. The sort key is an id that the application assigns, but row 8 is older than row 7.
//   - By transaction id. The sort key is Postgres's now(), the time at which the transaction began. Row A has 12:00:00
//     and the transaction id 501, and row B has 12:00:01 and the id 500. A transaction gets its id at its first write,
//     so B's began later but wrote first, and may well have committed first.
//   - By commit time. The sort key is a counter, but row 7 was committed or updated after row 8.
//   - By the hour. The sort key is a local time, and both rows are from the hour that is repeated when summer time ends.
type disputeFinder struct {
	previous map[uint64]sortkey.Row // the last row of each aggregate, by keyHash
}

// maxDisputedKeys bounds the memory of disputeFinder, which starts afresh when it is reached. Little is missed by
// that, because the rows of competing transactions are close to each other.
const maxDisputedKeys = 100_000

// add fails if a row and the previous one of its aggregate dispute the table's sort key. It must be called in the order
// in which the rows are listed, and while the row has its original topic.
func (d *disputeFinder) add(row *routedRow, sortKey sortkey.Key) error {
	useTxIDs := txIDsMayDispute(sortKey)
	mayBeDisputed := useTxIDs || timesMayDispute(sortKey)
	if !mayBeDisputed || !row.orderMatters() {
		return nil
	}

	if d.previous == nil || len(d.previous) >= maxDisputedKeys {
		d.previous = map[uint64]sortkey.Row{}
	}
	current := sortkey.Row{Rank: row.Rank, Created: row.createdMicros(), Wall: row.createdMicros()}
	if row.Exact {
		current.Committed = row.Tx.CommitAt.UnixMicro()
	}
	if useTxIDs { // otherwise Tx is 0 in every row, which disputes nothing
		current.Tx = sortkey.TransactionOf(row.Tx.ID)
	}
	previous, hasPrevious := d.previous[keyHash(row)]
	d.previous[keyHash(row)] = current
	if !hasPrevious {
		return nil
	}
	if why := sortKey.Objection(previous, current); why != "" {
		return orderError(row, fmt.Sprintf("%s at event %q", why, cmdline.EventID(row.id)))
	}
	return nil
}

// timesMayDispute reports whether the rows' creation times or commit times count as evidence against a sort key.
//
// Commit times that are known to include updates do not, because the rows of a replay are the ones that get updated. Nor
// does a time that the operator has chosen as the key, because that is how a refusal is answered.
func timesMayDispute(sortKey sortkey.Key) bool {
	byDefaultTime := sortKey.ByCreation && sortKey.Basis != sortkey.Custom
	mayBeOvertaken := sortKey.CommitsInDoubt && sortKey.MayHideUpdates
	return sortKey.ByCommit || sortKey.Basis == sortkey.AssignedID || byDefaultTime || mayBeOvertaken
}

// txIDsMayDispute reports whether the rows' Postgres transaction ids count as evidence against a sort key.
//
// They count only against the time at which the transaction began. A key that is drawn at the insert often differs
// from them and is still right: transaction 500 writes to another table, 501 inserts its event and commits, and only
// then does 500 insert its own. A recovery can confirm such a key by the records in Kafka, but a replay reads none.
func txIDsMayDispute(sortKey sortkey.Key) bool {
	// A row that was marked has the transaction id of that update instead of its insert's.
	return sortKey.HasTxIDs && sortKey.Unmarked && sortKey.Basis == sortkey.TransactionStart
}

func orderError(row *routedRow, reason string) error {
	return fault.New(fault.CodeSnapshotOrder, fault.ExitConfig, nil,
		fmt.Sprintf("the rows of table %s cannot be replayed in order: %s", row.table.name, reason), nothingSent,
		fault.Do("Set OUTBOXD_SNAPSHOT_ORDER_BY to columns or SQL expressions that reflect the commit order, or replay the events one at a time with --id."))
}
