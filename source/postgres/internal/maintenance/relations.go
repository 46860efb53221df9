package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// xid is a transaction id. It wraps around, so only ids less than 2³¹ apart can be compared.
type xid uint32

func (x xid) before(y xid) bool { return int32(x-y) < 0 }

// relation is an outbox table or one of its partitions, at any level.
type relation struct {
	OID, Parent  uint32 // Parent is 0 for the outbox table
	Schema, Name string
	Kind         string // pg_class.relkind
	Unlogged     bool
	Created      xid
	// Attached is the transaction that attached the relation after the outbox table was published. It is 0 if the
	// relation was created as a partition, or if its rows were there when the connector started on the table.
	Attached xid
}

func (r *relation) name() string { return (&source.Table{Schema: r.Schema, Name: r.Name}).String() }

// relationsQuery lists table $1 and its partitions. $2 is the publication.
//
// The catalog row of a system column (attnum -1) is as old as its table. ATTACH rewrites the rows of all user columns,
// so one that the same command wrote shows that the table was created as a partition.
//
// A position never precedes the publication's entry for a table, and creating one waits for running transactions.
// An older ATTACH thus brought rows that a snapshot published or that the ledger excludes.
const relationsQuery = descendants + `
	SELECT c.oid, CASE WHEN c.oid = $1 THEN 0::oid ELSE i.inhparent END, n.nspname::text, c.relname::text, c.relkind::text, c.relpersistence <> 'p', a.xmin::text::bigint,
	       CASE WHEN c.oid = $1 OR age(i.xmin) < 0 OR age(i.xmin) > published.age
	                 OR i.xmin = a.xmin AND EXISTS (SELECT FROM pg_attribute u WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin)
	            THEN 0 ELSE i.xmin::text::bigint END
	FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
	LEFT JOIN pg_inherits i ON i.inhrelid = c.oid AND c.relispartition
	LEFT JOIN (SELECT age(coalesce(r.xmin, p.xmin)) FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = $1
	           WHERE p.pubname = $2) published ON published.age >= 0
	WHERE c.oid = $1 OR c.relispartition`

// relations returns the table and its current partitions by OID.
func (t *maintained) relations(ctx context.Context) (map[uint32]*relation, error) {
	rows, err := collect[relation](ctx, t.session, relationsQuery, t.oid, t.db.Publication)
	if err != nil {
		return nil, err
	}
	byOID := make(map[uint32]*relation, len(rows))
	for i := range rows {
		byOID[rows[i].OID] = &rows[i]
	}
	if root := byOID[t.oid]; root == nil || root.Schema != t.name.Schema || root.Name != t.name.Name {
		return nil, errors.New("the table was dropped or renamed")
	}
	return byOID, nil
}

// leaves returns the relations that hold rows, in order of OID.
func (t *maintained) leaves(ctx context.Context) ([]*relation, error) {
	all, err := t.relations(ctx)
	leaves := slices.SortedFunc(maps.Values(all), func(a, b *relation) int { return cmp.Compare(a.OID, b.OID) })
	return slices.DeleteFunc(leaves, func(r *relation) bool { return r.Kind == "p" }), err
}

// locate returns the condition that selects a leaf's rows through the outbox table, and its size in blocks.
// The partition constraint lets the server skip the other partitions.
func (t *maintained) locate(ctx context.Context, leaf *relation) (condition string, blocks int64, err error) {
	err = t.db.QueryRow(ctx, `SELECT coalesce(CASE WHEN $2 THEN pg_get_partition_constraintdef($1) END, 'true'),
		coalesce(pg_relation_size($1::oid::regclass), 0) / current_setting('block_size')::int`, leaf.OID, t.partitioned).Scan(&condition, &blocks)
	return fmt.Sprintf("tableoid = '%d' AND (%s)", leaf.OID, condition), blocks, err
}
