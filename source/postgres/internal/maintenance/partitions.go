package maintenance

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// partition is a partition at any level, with its place in its parent.
type partition struct {
	OID, Parent  uint32
	Schema, Name string
	Kind         string // pg_class.relkind
	RangeColumn  string // the parent's key, if that is a range on one column
	Bound        string // FOR VALUES …, or DEFAULT
	AttachXmin   string // the xmin of its row in pg_inherits, which changes if it is attached again
	OtherOwner   string // its owner, or "" if the session's role has the owner's privileges
}

// key returns database.Partition.Key, which changes if the partition is replaced or attached again.
func (p partition) key() string { return fmt.Sprint(p.OID, " ", p.AttachXmin, " ", p.Bound) }

func (p partition) quoted() string { return pgsql.Table{Schema: p.Schema, Name: p.Name}.String() }

// upperBound captures the last value of "FOR VALUES FROM ('2026-01-01') TO ('2026-02-01')", with or without quotes.
var upperBound = regexp.MustCompile(` TO \('?([^'()]*)'?\)$`)

// upperLimit returns the exclusive upper bound of an integer or time range. A time is in microseconds since the Unix
// epoch. The bound is math.MaxInt64 for MAXVALUE and infinity, and ok is false for the default partition.
func (p partition) upperLimit() (bound int64, ok bool) {
	m := upperBound.FindStringSubmatch(p.Bound)
	if m == nil {
		return 0, false
	}
	if n, err := strconv.ParseInt(m[1], 10, 64); err == nil {
		return n, true
	}
	for _, layout := range []string{time.DateOnly, time.DateTime, time.DateTime + "-07"} {
		if at, err := time.Parse(layout, m[1]); err == nil {
			return at.UnixMicro(), true
		}
	}
	return math.MaxInt64, true
}

// Partitions implements database.MaintainedTable. It returns the leaf partitions, each with any reason to keep it.
func (t *maintained) Partitions(ctx context.Context, olderThan time.Duration) ([]database.Partition, error) {
	all, err := t.partitions(ctx)
	if err != nil {
		return nil, t.explain(err, "read", t.Grants())
	}
	var leaves []database.Partition
	for _, p := range all {
		if p.Kind == kindPartitioned {
			continue
		}
		reason, err := t.reasonToKeep(ctx, p, all, olderThan)
		if err != nil {
			return nil, t.explain(err, "read", t.Grants())
		}
		name := &source.Table{Schema: p.Schema, Name: p.Name}
		leaves = append(leaves, database.Partition{Name: name.String(), Keep: reason, Key: p.key()})
	}
	return leaves, nil
}

// partitions returns the table's partitions at every level.
func (t *maintained) partitions(ctx context.Context) ([]partition, error) {
	const query = descendants + `
		SELECT c.oid, i.inhparent,
		       n.nspname::text, c.relname::text,
		       c.relkind::text,
		       coalesce((SELECT a.attname::text
		                 FROM pg_partitioned_table p
		                 JOIN pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = p.partattrs[0]
		                 WHERE p.partrelid = i.inhparent AND p.partstrat = 'r' AND p.partnatts = 1), ''),
		       coalesce(pg_get_expr(c.relpartbound, 0), ''),
		       i.xmin::text,
		       CASE WHEN pg_has_role(c.relowner, 'USAGE') THEN '' ELSE pg_get_userbyid(c.relowner)::text END
		FROM tree
		JOIN pg_class c USING (oid)
		JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_inherits i ON i.inhrelid = c.oid
		WHERE c.relispartition AND c.oid <> $1
		ORDER BY c.oid`
	return catalog.Collect[partition](ctx, t.db, query, t.oid)
}

// reasonToKeep says why p must not be dropped, or returns "" if new rows have moved past its range.
func (t *maintained) reasonToKeep(ctx context.Context, p partition, all []partition, olderThan time.Duration) (string, error) {
	key := t.column(p.RangeColumn)
	keyIsSequence := key.isInteger() && key.Serial
	upper, bounded := p.upperLimit()
	isLaterSibling := func(other partition) bool {
		if other.Parent != p.Parent {
			return false
		}
		bound, ok := other.upperLimit()
		return ok && bound > upper
	}
	switch {
	case p.Kind != kindTable:
		return "it is a foreign table", nil
	case !key.isTime() && !keyIsSequence:
		return maintain.KeepNotRange, nil
	case !bounded || upper == math.MaxInt64:
		return maintain.KeepUnbounded, nil
	case !slices.ContainsFunc(all, isLaterSibling):
		return maintain.KeepLast, nil
	}

	if key.isTime() {
		age := maintain.PartitionAge(olderThan)
		now, err := t.now(ctx, key, age)
		if err != nil {
			return "", err
		}
		if upper > now.Add(-age).UnixMicro() {
			return maintain.KeepOpen, nil
		}
		return "", nil
	}

	// Only a row beyond the range shows that the sequence has passed it.
	later, err := t.query(ctx, fmt.Sprintf("SELECT FROM %s WHERE %s >= %d LIMIT 1", t.from, pgsql.Quote(key.Name), upper))
	if err != nil {
		return "", err
	}
	if len(later) == 0 {
		return maintain.KeepOpen, nil
	}
	return "", nil
}

// DropPartition implements database.MaintainedTable. It drops a partition only if the number of its rows and the sum of
// their fingerprints are those of proven.
//
// It compares them under a lock that only stops writes to the partition. The outbox table itself is locked just for the
// DROP, so inserts never wait for the comparison.
func (t *maintained) DropPartition(ctx context.Context, listed database.Partition, proven database.Digest) error {
	if listed.Keep != "" {
		return fmt.Errorf("partition %s cannot be dropped: %s", listed.Name, listed.Keep)
	}
	p, err := t.findPartition(ctx, listed)
	if err != nil {
		return t.explain(err, "drop a partition of", t.Grants())
	}
	if p.OtherOwner != "" {
		role := pgsql.Quote(t.db.Role())
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
			fmt.Sprintf("role %s may not drop partition %s, which belongs to %s", role, p.quoted(), pgsql.Quote(p.OtherOwner)),
			fault.SQL("Use the owner in OUTBOXD_MAINTENANCE_URL, or run:", fmt.Sprintf("GRANT %s TO %s", pgsql.Quote(p.OtherOwner), role)))
	}

	// WhenFree waits until no long transaction uses the table, because inserts would queue behind a waiting DROP.
	holders := func() ([]maintain.Holder, error) { return t.holders(ctx, p) }
	return maintain.WhenFree(ctx, t.name.String(), holders, func() error { return t.drop(ctx, listed, p, proven) })
}

// findPartition returns the partition that was listed, or database.ErrPartitionChanged.
func (t *maintained) findPartition(ctx context.Context, listed database.Partition) (partition, error) {
	all, err := t.partitions(ctx)
	if err != nil {
		return partition{}, err
	}
	i := slices.IndexFunc(all, func(p partition) bool { return p.key() == listed.Key })
	if i < 0 {
		return partition{}, database.ErrPartitionChanged
	}
	return all[i], nil
}

// drop makes one attempt, in a transaction of its own.
func (t *maintained) drop(ctx context.Context, listed database.Partition, p partition, proven database.Digest) error {
	err := t.inTransaction(ctx, func() error { return t.dropIfUnchanged(ctx, listed, p, proven) })
	switch {
	case timedOut(ctx, err):
		return maintain.TooLargeError(listed.Name)
	case client.HasCode(err, "2BP01"): // dependent_objects_still_exist
		const fix = "Drop the view or foreign key that depends on it, or purge without --drop-partitions."
		return fault.Config(fault.CodeTableUnusable, fix, err, "partition %s cannot be dropped", listed.Name)
	}
	return t.explain(err, "drop a partition of", t.Grants())
}

// compareTimeout limits how long updates and deletes that cannot skip the partition wait for the comparison.
const compareTimeout = 10 * time.Second

// dropIfUnchanged locks, compares and drops the partition in the open transaction.
func (t *maintained) dropIfUnchanged(ctx context.Context, listed database.Partition, p partition, proven database.Digest) error {
	if _, err := t.query(ctx, "LOCK TABLE "+p.quoted()+" IN SHARE MODE"); err != nil {
		return err
	}
	// The partition may have been renamed or replaced before the lock was granted.
	locked, err := t.findPartition(ctx, listed)
	if err != nil {
		return err
	}
	if locked != p {
		return database.ErrPartitionChanged
	}
	if err := t.requireDigest(ctx, p, proven); err != nil {
		return err
	}

	// Give up if another session waits for our lock on the partition. Say that it is the application's UPDATE, which
	// has locked the outbox table. The DROP would wait for that table, and the server might end the deadlock by
	// aborting the UPDATE. The connector's own sessions do not count, because their lock timeout (see Settings) is
	// shorter than the DROP's.
	waiting, err := t.query(ctx, fmt.Sprintf(`SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE relation = '%d' AND database = datid AND NOT granted
		  AND application_name <> current_setting('application_name')`, p.OID))
	switch {
	case err != nil:
		return err
	case len(waiting) > 0 && proven.Rows > 0: // the comparison took long enough to hold up that session
		return maintain.TooLargeError(listed.Name)
	case len(waiting) > 0: // an empty partition is compared at once, so its size is not the cause
		return database.ErrLockTimeout
	}

	_, err = t.query(ctx, "SET LOCAL lock_timeout = '750ms'", "DROP TABLE "+p.quoted())
	return err
}

// requireDigest returns database.ErrPartitionChanged unless the partition's rows have the digest proven.
func (t *maintained) requireDigest(ctx context.Context, p partition, proven database.Digest) error {
	// Digest.Sum wraps around as a uint64. The server's sum and its remainder may be negative, so the modulus is added
	// and applied again.
	const twoTo64 = "18446744073709551616"
	rows, err := t.query(ctx,
		fmt.Sprintf("SET LOCAL statement_timeout = %d", compareTimeout.Milliseconds()),
		"SET LOCAL enable_seqscan = on",
		fmt.Sprintf("SELECT count(*), (coalesce(sum(%s), 0) %% %[2]s + %[2]s) %% %[2]s FROM %s",
			t.fingerprint(), twoTo64, p.quoted()))
	if err != nil {
		return err
	}
	if join(rows[0], " ") != fmt.Sprint(proven.Rows, proven.Sum) { // Sprint puts a space between two numbers
		return database.ErrPartitionChanged
	}
	return nil
}

// holdersQuery lists the other transactions with a lock on what DROP TABLE locks: partition $1, its parent $2, and the
// parent's default partition. Every role sees pg_locks, and the name and user of a session. Only the start of another
// role's transaction needs pg_read_all_stats.
const holdersQuery = `
	SELECT l.virtualtransaction,
	       coalesce(l.pid::text, ''),
	       coalesce(nullif(a.application_name, ''), a.backend_type, ''),
	       coalesce('user ' || a.usename, ''),
	       coalesce(extract(epoch FROM now() - a.xact_start)::bigint, 0) AS seconds
	FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid)
	WHERE l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
	  AND l.relation IN ($1, $2, (SELECT partdefid FROM pg_partitioned_table WHERE partrelid = $2))
	  AND l.mode <> 'SIReadLock' AND l.pid IS DISTINCT FROM pg_backend_pid()
	ORDER BY seconds DESC`

// holders returns the transactions that dropping p would wait for, oldest first.
func (t *maintained) holders(ctx context.Context, p partition) ([]maintain.Holder, error) {
	type lock struct {
		Transaction, Session, Program, User string
		Seconds                             int64
	}
	locks, err := catalog.Collect[lock](ctx, t.db, holdersQuery, p.OID, p.Parent)
	if err != nil {
		return nil, t.explain(err, "list the locks on", t.Grants())
	}
	holders := make([]maintain.Holder, len(locks))
	for i, l := range locks {
		holders[i] = maintain.Holder{
			Transaction: l.Transaction,
			Session:     l.Session,
			Details:     []string{l.Program, l.User, openFor(l.Seconds)},
		}
	}
	return holders, nil
}

// openFor describes the age of a transaction, which is 0 if it is not visible.
func openFor(seconds int64) string {
	switch {
	case seconds >= 120:
		return fmt.Sprintf("open for %d min", seconds/60)
	case seconds > 0:
		return fmt.Sprintf("open for %d s", seconds)
	}
	return ""
}
