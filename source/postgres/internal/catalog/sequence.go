package catalog

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Sequence has the settings that decide whether a sequence hands out its values in order.
type Sequence struct{ Cache, Increment int64 }

// SequenceOf returns the sequence that a column's default uses or that it owns, or else the one that Hibernate would
// name after the table.
func (c *Conn) SequenceOf(ctx context.Context, t pgsql.Table, column string) (s Sequence, found bool, err error) {
	sequences, err := collect[Sequence](ctx, c, `
		WITH col AS (
			SELECT a.attrelid, a.attnum, c.relnamespace FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE n.nspname = $1 AND c.relname = $2 AND a.attname = $3)
		SELECT seqcache, seqincrement FROM pg_sequence JOIN (
			SELECT d.refobjid, 1 FROM col JOIN pg_attrdef a ON (a.adrelid, a.adnum) = (attrelid, attnum)
			JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = a.oid AND d.refclassid = 'pg_class'::regclass
			UNION ALL
			SELECT d.objid, 2 FROM col JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = attrelid AND d.refobjsubid = attnum
			WHERE d.classid = 'pg_class'::regclass
			UNION ALL
			SELECT s.oid, 3 FROM col JOIN pg_class s ON s.relnamespace = col.relnamespace AND s.relname = (lower($2::text) || '_seq')::name
		) candidate(oid, preference) ON candidate.oid = seqrelid ORDER BY preference LIMIT 1`, t.Schema, t.Name, column)
	if err != nil || len(sequences) == 0 {
		return Sequence{}, false, err
	}
	return sequences[0], true, nil
}
