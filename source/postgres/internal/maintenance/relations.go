package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// xid is a transaction id. It wraps around, so only ids less than 2³¹ apart can be compared.
type xid uint32

func (x xid) before(y xid) bool { return int32(x-y) < 0 }

// Values of pg_class.relkind. The only other kind of partition is a foreign table.
const (
	kindTable       = "r" // an ordinary table
	kindPartitioned = "p" // has no rows of its own
)

// relation is an outbox table or one of its partitions, at any level.
type relation struct {
	OID, Parent  uint32 // Parent is 0 for the outbox table
	Schema, Name string
	Kind         string // pg_class.relkind
	Unlogged     bool
	CreatedBy    xid // the transaction that created it
	// AttachedBy is the transaction that attached the relation after the outbox table was published. It is 0 if the
	// relation was created as a partition, or if its rows were there when the connector started on the table.
	AttachedBy xid
}

func (r *relation) name() string { return (&source.Table{Schema: r.Schema, Name: r.Name}).String() }

// lastAttach returns the latest ATTACH that brought the leaf or one of its parents into the table, or 0.
func lastAttach(relations map[uint32]*relation, leaf *relation) (last xid) {
	for r := leaf; r != nil; r = relations[r.Parent] {
		if r.AttachedBy == 0 {
			continue
		}
		// A parent that was attached before the leaf existed brought none of its rows.
		if r != leaf && r.AttachedBy.before(leaf.CreatedBy) {
			continue
		}
		if last == 0 || last.before(r.AttachedBy) {
			last = r.AttachedBy
		}
	}
	return last
}

// descendants is a CTE named tree, with relation $1 and everything that inherits from it. Unlike pg_partition_tree it
// takes no locks.
const descendants = `WITH RECURSIVE tree(oid) AS (
	SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid) `

// relationsQuery lists table $1 and its partitions. $2 is the publication.
//
// A catalog row's xmin is the transaction that wrote it, and cmin is the command. The pg_inherits row i was written
// when the relation became a partition. The pg_attribute row a belongs to a system column (attnum -1), and so is as old
// as its table. CreatedBy is thus a.xmin. AttachedBy is i.xmin, except that it is 0 in three cases:
//
//   - The relation is the outbox table.
//   - The ATTACH is older than the publication's entry for the table, or so old that its age is negative. A position
//     never precedes that entry, and creating a position waits for running transactions. So the attached rows were
//     there when the connector started: a snapshot published them, or the checkpoint records them as unpublished.
//   - The relation was created as a partition. Then some user column's pg_attribute row u still has the xmin and cmin
//     of a, whereas an ATTACH would have rewritten all those rows.
const relationsQuery = descendants + `
	SELECT c.oid,
	       CASE WHEN c.oid = $1 THEN 0::oid ELSE i.inhparent END,
	       n.nspname::text, c.relname::text,
	       c.relkind::text,
	       c.relpersistence <> 'p',
	       a.xmin::text::bigint,
	       CASE WHEN c.oid = $1
	              OR age(i.xmin) < 0 OR age(i.xmin) > published.age
	              OR i.xmin = a.xmin AND EXISTS (
	                  SELECT FROM pg_attribute u
	                  WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin)
	            THEN 0 ELSE i.xmin::text::bigint END
	FROM tree
	JOIN pg_class c USING (oid)
	JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
	LEFT JOIN pg_inherits i ON i.inhrelid = c.oid AND c.relispartition
	LEFT JOIN (SELECT age(coalesce(r.xmin, p.xmin))
	           FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = $1
	           WHERE p.pubname = $2) published ON published.age >= 0
	WHERE c.oid = $1 OR c.relispartition`

// relations returns the table and its current partitions by OID.
func (t *maintained) relations(ctx context.Context) (map[uint32]*relation, error) {
	rows, err := catalog.Collect[relation](ctx, t.db, relationsQuery, t.oid, t.db.Publication)
	if err != nil {
		return nil, err
	}
	byOID := make(map[uint32]*relation, len(rows))
	for i := range rows {
		byOID[rows[i].OID] = &rows[i]
	}
	root := byOID[t.oid]
	if root == nil || (pgsql.Table{Schema: root.Schema, Name: root.Name}) != t.name {
		return nil, errors.New("the table was dropped or renamed")
	}
	return byOID, nil
}

// leaves returns the table's leaves in order of OID.
func (t *maintained) leaves(ctx context.Context) ([]*relation, error) {
	all, err := t.relations(ctx)
	if err != nil {
		return nil, err
	}
	sorted := slices.SortedFunc(maps.Values(all), func(a, b *relation) int { return cmp.Compare(a.OID, b.OID) })
	return slices.DeleteFunc(sorted, func(r *relation) bool { return r.Kind == kindPartitioned }), nil
}

// leafConditionAndSize returns the condition that selects a leaf's rows through the outbox table, and the leaf's size
// in blocks. The partition constraint lets the server skip the other partitions.
func (t *maintained) leafConditionAndSize(ctx context.Context, leaf *relation) (condition string, blocks int64, err error) {
	const query = `SELECT coalesce(CASE WHEN $2 THEN pg_get_partition_constraintdef($1) END, 'true'),
		coalesce(pg_relation_size($1::oid::regclass), 0) / current_setting('block_size')::int`
	var constraint string
	if err := t.db.QueryRow(ctx, query, leaf.OID, t.partitioned).Scan(&constraint, &blocks); err != nil {
		return "", 0, err
	}
	return fmt.Sprintf("tableoid = '%d' AND (%s)", leaf.OID, constraint), blocks, nil
}

// statistics has the server's counts of the changes to a leaf's rows.
//
// A crash, failover or reset clears them, and with them any record of an update. That loses inserts too, which reveals
// it: with 70 rows and 30 deletes, statistics with fewer than 100 inserts are incomplete.
type statistics struct {
	Inserts, Updates, Deletes int64
	NextXID                   xid // follows every finished transaction
}

func (s *session) readStatistics(ctx context.Context, leaf *relation) (stats statistics, err error) {
	// The mask reduces a 64-bit transaction ID to the 32 bits of an xmin.
	const query = `SELECT pg_stat_get_tuples_inserted($1),
		pg_stat_get_tuples_updated($1),
		pg_stat_get_tuples_deleted($1),
		pg_snapshot_xmax(pg_current_snapshot())::text::bigint & 4294967295`
	err = s.db.QueryRow(ctx, query, leaf.OID).Scan(&stats.Inserts, &stats.Updates, &stats.Deletes, &stats.NextXID)
	return stats, err
}

// statisticsDelay is how long it may take until the server's statistics include a session's changes. A session that has
// gone idle reports them after 10 s.
const statisticsDelay = 11 * time.Second
