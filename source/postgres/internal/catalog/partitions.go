package catalog

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Partition is a partition of an outbox table, at any level.
type Partition struct {
	OID                  uint32
	Schema, Name         string
	RootSchema, RootName string // the outbox table
}

// Table returns the partition's name.
func (p Partition) Table() pgsql.Table { return pgsql.Table{Schema: p.Schema, Name: p.Name} }

// Root returns the name of the outbox table.
func (p Partition) Root() pgsql.Table { return pgsql.Table{Schema: p.RootSchema, Name: p.RootName} }

// Attachment is a table that became a partition through ATTACH PARTITION. Logical replication never sends the rows that
// it held then.
type Attachment struct {
	Partition
	Xid, Command int64 // the transaction of the ATTACH, and its command number in that transaction
	Horizon      int64 // all transactions before this ID had ended when the attachments were listed
	Rewritten    bool  // it was ever rewritten, as by VACUUM FULL or ALTER TABLE, which can change each row's xmin
}

// partitionColumns are the fields of a Partition in a query of outboxPartitions.
const partitionColumns = `c.oid, n.nspname::text, c.relname::text, tn.nspname::text, t.relname::text`

// outboxPartitions is a FROM item that joins each outbox table t with each of its partitions c. $1 has the schemas of
// the outbox tables, and $2 their names.
const outboxPartitions = `unnest($1::text[], $2::text[]) wanted(schema, name)
	JOIN pg_namespace tn ON tn.nspname = wanted.schema
	JOIN pg_class t ON t.relnamespace = tn.oid AND t.relname = wanted.name
	CROSS JOIN ` + partitionsOf + `
	JOIN pg_class c ON c.oid = partitions.inhrelid
	JOIN pg_namespace n ON n.oid = c.relnamespace`

// Attachments returns the partitions that were attached to the given tables since those were added to the publication.
// An earlier partition does not matter: a snapshot has published its rows, or they are on record as unpublished.
func (c *Conn) Attachments(ctx context.Context, tables []pgsql.Table) ([]Attachment, error) {
	// The catalog does not record an ATTACH, so the query infers it from when these rows were written:
	//
	//   - i was written when the table became a partition.
	//   - r, or else p, was written when the outbox table was published.
	//   - a describes a system column, and was written when the partition's table was created.
	//   - u describes a user column. It is created by the same command as a, and ATTACH writes it again.
	//
	// The four conditions of the WHERE clause omit, in this order:
	//
	//  1. A foreign table.
	//  2. A partition so old that the age of i has wrapped around.
	//  3. A partition from before the table was published: r is younger than i.
	//  4. A table that was created as a partition: one transaction wrote i and a, and some u was not written again.
	//
	// The modulo reduces a 64-bit transaction ID to the 32 bits of an xmin.
	const query = `
		SELECT ` + partitionColumns + `,
		       i.xmin::text::bigint,
		       i.cmin::text::bigint,
		       pg_snapshot_xmin(pg_current_snapshot())::text::bigint % 4294967296,
		       c.relfilenode NOT IN (0, c.oid)
		FROM ` + outboxPartitions + `
		JOIN pg_inherits i ON i.inhrelid = c.oid
		JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
		JOIN pg_publication p ON p.pubname = $3
		LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = t.oid
		WHERE c.relkind <> 'f'
		  AND age(i.xmin) >= 0
		  AND age(coalesce(r.xmin, p.xmin)) NOT BETWEEN 0 AND age(i.xmin) - 1
		  AND NOT (i.xmin = a.xmin AND EXISTS (
		      SELECT FROM pg_attribute u
		      WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin))
		ORDER BY 1`
	schemas, names := unzip(tables)
	found, err := Collect[Attachment](ctx, c, query, schemas, names, c.Publication)
	return found, client.Wrap(err, "list the attached partitions of the outbox tables")
}

// EncodeAttachments condenses the result of Attachments into a text, which a position stores (Validation.Attached) to
// remember which attachments were already seen.
//
// Every transaction before the horizon had ended, so its attachments are in all, and the horizon alone stands for them.
// Only later transactions have to be listed. With horizon 100 and attachments by transactions 90 and 105, the text is
// "100.105". Transaction 102 may still be running. If it attaches a partition, that is recognized as new.
func EncodeAttachments(all []Attachment) string {
	if len(all) == 0 {
		return ""
	}
	var recent []string
	for _, a := range all {
		xid := strconv.FormatInt(a.Xid, 10)
		if !precedes(a.Xid, a.Horizon) && !slices.Contains(recent, xid) {
			recent = append(recent, xid)
		}
	}
	horizon := strconv.FormatInt(all[0].Horizon, 10)
	return strings.Join(append([]string{horizon}, recent...), ".")
}

// AccountedFor reports whether a result of EncodeAttachments includes a.
func (a Attachment) AccountedFor(encoded string) bool {
	fields := strings.Split(encoded, ".")
	horizon, err := strconv.ParseInt(fields[0], 10, 64)
	if err != nil { // encoded is empty if there were no attachments
		return false
	}
	return precedes(a.Xid, horizon) || slices.Contains(fields[1:], strconv.FormatInt(a.Xid, 10))
}

// precedes compares transaction ids, which wrap around.
func precedes(x, y int64) bool { return int32(x-y) < 0 }

// attachProbeBlocks is how much of a partition is searched for rows from before its ATTACH. They were written first.
const attachProbeBlocks = 1000

// MayHaveEarlierRows reports whether a partition has a row that was last written before the partition was attached.
// It also returns true if the search was cancelled. Package evidence then decides, by comparing the table with its
// count of the rows that were read from the stream.
func (c *Conn) MayHaveEarlierRows(ctx context.Context, a Attachment) (bool, error) {
	older := fmt.Sprintf("age(xmin) NOT BETWEEN 0 AND age('%d'::xid)", a.Xid) // a very old xmin has a negative age

	// If the transaction of the ATTACH has also written the row, the row's command number (cmin) tells which came
	// first. A rewrite may have changed that number, so after one, every row of that transaction counts.
	sameTransaction := fmt.Sprintf("xmin = '%d'::xid", a.Xid)
	if !a.Rewritten {
		sameTransaction += fmt.Sprintf(" AND cmin::text::bigint < %d", a.Command)
	}

	condition := fmt.Sprintf("ctid < '(%d,0)' AND (%s OR (%s))", attachProbeBlocks, older, sameTransaction)
	found, err := c.hasRows(ctx, a.Partition, condition)
	return found == yes || found == cancelled, err
}

// FilledDefaultPartitions returns those default partitions of the given tables that have rows. It omits the OIDs in
// except. It also omits a default partition that has no sibling, because its rows are not waiting to be moved to one.
func (c *Conn) FilledDefaultPartitions(ctx context.Context, tables []pgsql.Table, except map[uint32]bool) (filled []Partition, _ error) {
	const query = `SELECT ` + partitionColumns + `
		FROM ` + outboxPartitions + `
		JOIN pg_partitioned_table p ON p.partdefid = c.oid
		WHERE EXISTS (SELECT FROM pg_inherits WHERE inhparent = p.partrelid AND inhrelid <> c.oid)
		ORDER BY 2, 3`
	schemas, names := unzip(tables)
	defaults, err := Collect[Partition](ctx, c, query, schemas, names)
	if err != nil {
		return nil, client.Wrap(err, "list the default partitions of the outbox tables")
	}

	for _, p := range defaults {
		if except[p.OID] {
			continue
		}
		found, err := c.hasRows(ctx, p, "true")
		if err != nil {
			return nil, err
		}
		if found == yes {
			filled = append(filled, p)
		}
	}
	return filled, nil
}

// hasRows reports whether a partition has a row that satisfies a condition. It reads the partition through the outbox
// table, on which the role has its privilege. The partition constraint lets the server skip the others.
func (c *Conn) hasRows(ctx context.Context, p Partition, condition string) (answer, error) {
	// An empty partition is the usual case, and is recognized without locking the others.
	const mayHaveData = "(SELECT relkind = 'p' OR pg_relation_size(oid) > 0 FROM pg_class WHERE oid = '%d')"
	found, err := c.probe(ctx, fmt.Sprintf(mayHaveData, p.OID))
	if found == no { // or probe has failed
		return no, client.Wrap(err, "look for rows in %s", p.Table())
	}

	var constraint string
	err = c.QueryRow(ctx, "SELECT coalesce(pg_get_partition_constraintdef($1), 'true')", p.OID).Scan(&constraint)
	if err != nil {
		return found, client.Wrap(err, "look for rows in %s", p.Table())
	}
	found, err = c.probe(ctx, fmt.Sprintf("EXISTS (SELECT FROM %s WHERE (%s) AND %s)", p.Root(), constraint, condition))
	return found, client.Wrap(err, "look for rows in %s", p.Table())
}
