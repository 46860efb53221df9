// Package sortkey says how far the order of a table's rows can be trusted.
//
// Rows that are published from a table, as in a recovery, have no log position. The source therefore sorts them by a
// key that stands in for the commit order, such as a serial id or a creation time. A row's place in that order is its
// rank. Only the order within one aggregate matters.
//
// A key can be wrong. If two hosts with different clocks set the creation times, the later event can have the earlier
// time. So the key is tested on pairs of rows of one aggregate, against two kinds of evidence:
//
//   - Kafka has delivered rows in their commit order. If that differs from the key's, Kafka contradicts the key
//     ([Key.Contradicts]).
//   - The rows' times and transaction ids only hint at the commit order. If they differ from the key's, they dispute
//     the key ([Key.Disputes]).
//
// The caller sums up the results in an [Observed], from which [Key.Trust] rates the key. See
// docs/development/adr/0027-sort-keys.md.
package sortkey

import (
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/creation"
)

// Basis is what a key's values come from.
type Basis int

// The bases.
const (
	None             Basis = iota // nothing orders two rows of an aggregate
	Counter                       // the database numbers each insert
	AssignedID                    // an integer that the application assigns, such as a Snowflake id
	Time                          // a creation time
	TransactionStart              // a creation time that defaults to Postgres's now()
	Custom                        // any other OUTBOXD_SNAPSHOT_ORDER_BY
)

// Key describes the order in which a source lists the rows of one table.
type Key struct {
	Basis Basis
	Name  string // for messages
	// Unique means that rows never tie.
	Unique bool
	// Coarse means that rows will often tie, because the key is a time in whole seconds.
	Coarse bool
	// Dated means that the Basis is AssignedID, and the rows also have a creation time that is taken at the insert.
	Dated bool
	// Clock is that of the rows' creation times, and ByCreation means that the key begins with those.
	Clock      creation.Clock
	ByCreation bool

	// The fields from here to MayHideUpdates are for Postgres. It records the transaction that last wrote each row, and
	// can record its commit time. An update replaces both. A row that outboxd updated after delivery is called marked.

	// HasTxIDs means that each listed row comes with the id of its insert's transaction, unless the row is marked.
	HasTxIDs bool
	// Unmarked means that no row is marked.
	Unmarked bool
	// HasCommitTimes means that the Basis is Counter, and that a row comes with a commit time only if that is the time
	// of its insert. Such rows of one aggregate are listed in the order of those times.
	HasCommitTimes bool
	// CommitsInDoubt means that the Basis is Counter, and that a row's commit time may be that of an update. The rows are
	// listed in the counter's order. Unless MayHideUpdates is set, the table is known to have such updates.
	CommitsInDoubt bool

	// ByCommit means that the listing has two parts. First come the rows whose commit time the server does not know, in
	// the order of the Basis. The others follow, in the order of their commit times. CommitsFrom is the rank at which
	// the second part begins, or 0 while no such row has been listed.
	ByCommit    bool
	CommitsFrom int64
	// OldestCommit is the earliest commit time in the table, or 0 if some row has none or no listed row has that time. A
	// migration that rewrites the table, or a restore, gives that time to all existing rows. So it shows only that its
	// rows precede all others, and their order among themselves rests on the Basis.
	OldestCommit int64
	// MayHideUpdates means that the server's statistics were reset, so they cannot show whether rows were updated. An
	// updated row has the commit time of the update, not that of its insert.
	MayHideUpdates bool

	// Fix tells the operator how to get a Proven order for the table's future rows.
	Fix fault.Advice
}

// IsByCommit reports whether the row with that rank is sorted by its commit time.
func (k Key) IsByCommit(rank int64) bool { return k.CommitsFrom > 0 && rank >= k.CommitsFrom }

// OrdersByCommit reports whether commit times decide the order of two rows, rather than the Basis.
func (k Key) OrdersByCommit(a, b Row) bool {
	if k.isOldest(a) && k.isOldest(b) {
		return false
	}
	return k.IsByCommit(max(a.Rank, b.Rank)) || (k.HasCommitTimes && a.Committed != 0 && b.Committed != 0)
}

func (k Key) isOldest(r Row) bool { return r.Committed != 0 && r.Committed == k.OldestCommit }

// TransactionOf returns Row.Tx for a source.Tx.ID.
func TransactionOf(id string) uint32 {
	if id == "" {
		return 0
	}
	xid, _ := strconv.ParseUint(id, 10, 32) // 0 if it is not a Postgres transaction id
	return uint32(xid)
}

// Row is what is known about the place of one row. Times are in Unix microseconds, and any field but Rank may be 0.
type Row struct {
	Rank       int64
	Created    int64  // the creation time
	Wall       int64  // the same as its column has it; see creation.Clock
	Tx         uint32 // the id of the transaction or subtransaction that last wrote it, on Postgres
	Committed  int64  // the commit time of that transaction
	Published  int64  // the timestamp of its record, which is the commit time of the insert unless ColumnTime is set
	ColumnTime bool   // Published comes from a column
}

const (
	// commitSkew is how far the commit times of two transactions can disagree with their order in the log.
	commitSkew = int64(100 * time.Millisecond / time.Microsecond)
	// maxLockWait is how long a transaction is assumed to wait for another one that has locked its aggregate.
	maxLockWait = int64(time.Minute / time.Microsecond)
)

// SameTransaction reports whether one transaction wrote both rows. Each of its savepoints has an id of its own, but
// they share the commit time.
func SameTransaction(a, b Row) bool {
	return (a.Tx != 0 && a.Tx == b.Tx) || (a.Committed != 0 && a.Committed == b.Committed)
}

// isLate reports whether the row was committed long after its creation time. Either the application has backdated it,
// or it was copied or updated.
func (r Row) isLate() bool {
	return r.Created != 0 && r.Committed-r.Created > creation.ZoneMargin.Microseconds()
}

// wasRewritten reports whether the key sorts a row by a later write than its insert. Its record has the commit time of
// the insert, so a clearly later commit time in the table must be that of an update or a copy.
func (k Key) wasRewritten(r Row) bool {
	showsInsert := r.Published != 0 && !r.ColumnTime
	byCommit := k.IsByCommit(r.Rank) || (k.HasCommitTimes && k.MayHideUpdates)
	return showsInsert && byCommit && !k.isOldest(r) && r.Committed-r.Published > commitSkew
}

// IsTestedBy reports whether a delivered row says anything about the key. One that was rewritten long after its
// creation does not: if that has happened to a missing row too, its creation time shows it (see Disputes).
func (k Key) IsTestedBy(r Row) bool {
	return !r.isLate() || !k.wasRewritten(r)
}

// repeats returns whether the creation times of two rows lie in the hour that is repeated when summer time ends.
func (k Key) repeats(a, b Row) creation.Repetition {
	if a.Wall == 0 || b.Wall == 0 {
		return creation.NotRepeated
	}
	return k.Clock.Repeats(time.UnixMicro(a.Wall).UTC(), time.UnixMicro(b.Wall).UTC())
}

// isOlder reports whether the creation times show that a is older than b.
func (k Key) isOlder(a, b Row) bool {
	return a.Created < b.Created && k.repeats(a, b) == creation.NotRepeated
}

// ShowsLocalTime reports whether a delivered row's creation time is so far from its commit that it may not be in UTC.
func (r Row) ShowsLocalTime() bool {
	const leastOffset = 30 * time.Minute
	return r.Wall != 0 && !r.ColumnTime && (time.Duration(r.Wall-r.Published)*time.Microsecond).Abs() > leastOffset
}

// Contradicts reports whether two delivered rows of one aggregate show that the key is wrong. Kafka has first before
// second, so that is the order in which they were committed.
func (k Key) Contradicts(first, second Row) bool {
	if k.wasRewritten(first) || k.wasRewritten(second) {
		return true
	}
	if first.Rank <= second.Rank {
		return false
	}

	// The key has the two rows the other way around. That can be excused for three kinds of keys.
	switch {
	case k.OrdersByCommit(first, second):
		// Two transactions that commit at almost the same moment can read the clock in the opposite order.
		return SameTransaction(first, second) || second.Published-first.Published > commitSkew
	case k.Basis == Counter:
		// Say that first has number 8, and second has 7. The key is wrong if 7 was written after 8 had committed, as
		// when an application writes pooled ids into a serial column. It is also wrong if 7 was inserted first, and
		// then waited for the aggregate's lock. But if 7 arrived much later, it was passed over, and an operator has
		// published it out of order.
		writtenAfterFirstCommitted := second.Created > first.Created && second.Created > first.Published
		waited := max(0, first.Created-second.Created) + max(0, second.Published-first.Published)
		return writtenAfterFirstCommitted || waited <= maxLockWait
	case k.ByCreation:
		// The clocks may have gone back. That says nothing about other rows, and Disputes covers those of that hour.
		return k.repeats(first, second) == creation.NotRepeated
	}
	return true
}

// Dispute is a set of ways in which rows speak against their key.
type Dispute int

// Undisputed is the empty Dispute.
const Undisputed Dispute = 0

// The disputes.
const (
	// MaybeCopied means that a row was committed after a younger one, and long after its own creation time. The commit
	// order is right if the row was backdated, and may be wrong if it was copied from another table.
	MaybeCopied Dispute = 1 << iota
	// Disputed means that the rows' times or transaction ids give another order than the key.
	Disputed
	// InRepeatedHour and MaybeInRepeatedHour are for a key that is a local time; see creation.Repetition.
	InRepeatedHour
	MaybeInRepeatedHour
	// AgainstLog means that the log still has the rows, in another order.
	AgainstLog
)

func (d Dispute) has(other Dispute) bool { return d&other != 0 }

func disputedIf(condition bool) Dispute {
	if condition {
		return Disputed
	}
	return Undisputed
}

// Disputes reports whether the times or transaction ids of two rows of one aggregate suggest that the key is wrong. The
// key puts first before second. Unlike Contradicts, it needs no delivered records.
func (k Key) Disputes(first, second Row) Dispute {
	dispute := k.disputesOrder(first, second)
	if !k.ByCreation || k.OrdersByCommit(first, second) {
		return dispute
	}
	switch k.repeats(first, second) {
	case creation.Repeated:
		return dispute | InRepeatedHour
	case creation.MaybeRepeated:
		return dispute | MaybeInRepeatedHour
	default:
		return dispute
	}
}

func (k Key) disputesOrder(first, second Row) Dispute {
	switch {
	case k.CommitsInDoubt:
		// first was either updated, or has waited for second. Among rows that are known to be updated, only a short
		// delay suggests a wait.
		delay := first.Committed - second.Committed
		return disputedIf(second.Committed != 0 && delay > 0 && (k.MayHideUpdates || delay <= maxLockWait))
	case k.Basis == Counter: // the source has corrected it by the commit times, if it has any
		return Undisputed
	case k.OrdersByCommit(first, second):
		return k.disputesCommitOrder(first, second)
	case k.Basis == AssignedID && second.Created != 0:
		return disputedIf(k.isOlder(second, first))
	case k.Basis == Custom: // only delivered records can speak against it
		return Undisputed
	}
	// A transaction gets its id at its first write. One that began first, but wrote second, has the higher id.
	secondWroteFirst := int32(second.Tx-first.Tx) < 0 // ids wrap around
	return disputedIf(k.HasTxIDs && secondWroteFirst && !SameTransaction(first, second))
}

func (k Key) disputesCommitOrder(first, second Row) Dispute {
	switch {
	case !k.IsByCommit(first.Rank):
		// first comes first only because its commit time is unknown, so the creation times must confirm that order.
		return disputedIf(first.Created == 0 || second.Created < first.Created)
	case !k.isOlder(second, first):
		return Undisputed
	case k.MayHideUpdates:
		// An update may have swapped the rows. A creation time that is taken at the insert shows that, and any other
		// does if the update came long after it.
		return disputedIf(k.Basis == Time || k.Dated || second.isLate())
	case second.isLate():
		return MaybeCopied
	}
	return Undisputed
}

// Objection returns why two rows of one aggregate refute the key, or "" if they do not. It is for a caller that has
// seen no delivered records.
func (k Key) Objection(first, second Row) string {
	dispute := k.Disputes(first, second)
	if dispute == Undisputed {
		return ""
	}
	_, why := k.Trust(k.OrdersByCommit(first, second), Observed{Dispute: dispute})
	return why
}

// Observed sums up pairs of consecutive rows of one aggregate.
type Observed struct {
	Agreeing     int64   // delivered pairs, of different transactions, that Kafka has in the key's order
	Contradicted bool    // see Key.Contradicts
	LocalTime    bool    // see Row.ShowsLocalTime
	Dispute      Dispute // the results of Key.Disputes
}

// Trust is how far a key can be trusted.
type Trust int

// The levels of trust. Below Consistent, the order is unknown.
const (
	Refuted    Trust = iota // there is evidence against it
	Untested                // it is often wrong, and too few events have been delivered to tell
	Consistent              // nothing speaks against it
	Proven                  // the database knows the rows' commit times
)

// minAgreeing is how many delivered pairs must agree with a doubtful key before it counts as Consistent.
//
// TransactionStart is always doubtful. Say that A begins before B, but B gets the lock on the aggregate first. B then
// commits first, although its time is later. Such a pair turns up as soon as two transactions compete.
const minAgreeing = 20

// Trust rates the key, given what was seen of its rows. A listing can have two parts (see Key.ByCommit), which are
// rated separately: byCommit selects the part that is sorted by commit time. why is the reason for Refuted or Untested.
func (k Key) Trust(byCommit bool, seen Observed) (_ Trust, why string) {
	name := k.Name
	if byCommit {
		name = "the commit time"
	}
	if seen.Contradicted {
		return Refuted, fmt.Sprintf("delivered events show that %s does not follow the commit order", name)
	}

	if seen.Dispute.has(AgainstLog) {
		return Refuted, fmt.Sprintf("the log shows that %s does not follow the commit order", name)
	}

	if seen.Dispute.has(InRepeatedHour) || (seen.Dispute.has(MaybeInRepeatedHour) && seen.LocalTime) {
		return Refuted, fmt.Sprintf("events of one aggregate have local times in the hour that is repeated when summer time ends, so %s does not order them", name)
	}

	// A copy would have included the delivered rows. So if those have the commit times of their inserts, the table was
	// already in use, and the log would have had the later rows in the order of their commits too.
	if seen.Dispute.has(MaybeCopied) && seen.Agreeing == 0 {
		return Refuted, "the creation times contradict the commit times, and the rows may be backdated or copied"
	}

	if seen.Dispute.has(Disputed) {
		// Transaction ids are weak evidence. A may get its id first, by writing to another table, and still insert its
		// event after B. A key that is drawn at the insert is then right, so enough agreeing pairs outweigh the ids.
		outweighed := k.Basis != TransactionStart && seen.Agreeing >= minAgreeing
		switch {
		case byCommit:
			return Refuted, "some rows may have been updated, so the server does not know when they were inserted"
		case k.CommitsInDoubt:
			return Refuted, fmt.Sprintf("the commit times contradict %s, but may be those of updates", name)
		case k.Dated:
			return Refuted, fmt.Sprintf("the creation times contradict %s", name)
		case !outweighed && k.Basis == AssignedID:
			return Refuted, fmt.Sprintf("the order in which the transactions began contradicts %s", name)
		case !outweighed:
			return Refuted, fmt.Sprintf("the transaction ids contradict %s", name)
		}
	}

	switch {
	case byCommit:
		return Proven, ""
	case k.Basis == TransactionStart && seen.Agreeing < minAgreeing:
		return Untested, fmt.Sprintf("%s is the start of the transaction, and too few delivered events show that it follows the commit order", name)
	}
	return Consistent, ""
}
