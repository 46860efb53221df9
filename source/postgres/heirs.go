package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// heir is a table that inherits from one of ours, and whose rows are not published with that one's. The log has the rows of
// a partition as its root's, if it has them: not those of an unlogged or foreign one. Rows of any other heir it has under the
// heir's own name.
type heir struct {
	Schema, Name             string
	ParentSchema, ParentName string
	Partition, Foreign       bool
}

func (h heir) table() TableName { return TableName{h.Schema, h.Name} }

// tell says why its rows are not published, and the way out: for a first start, and for later, when no snapshot
// reads what it holds.
func (h heir) tell() (found, first, later string) {
	t, parent := h.table(), TableName{h.ParentSchema, h.ParentName}
	switch {
	case h.Foreign && !h.Partition:
		fix := fmt.Sprintf("ALTER TABLE %s NO INHERIT %s", t, parent)
		return fmt.Sprintf("table %s inherits from %s and is a foreign table, and its rows are not in the log", t, parent), fix, fix
	case !h.Partition:
		fix := fmt.Sprintf("name %s in OUTBOXD_TABLES, too, and OUTBOXD_START decides about the rows it holds; or, if its rows are no events: ALTER TABLE %[1]s NO INHERIT %s", t, parent)
		return fmt.Sprintf("table %s inherits from %s, and the log has its rows under its own name", t, parent), fix, fix
	case h.Foreign:
		fix := fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s", parent, t)
		return fmt.Sprintf("partition %s of %s is a foreign table, and its rows are not in the log", t, parent), fix,
			"`outboxd verify` tells which of its rows Kafka lacks; then " + fix + ", and insert those anew"
	}
	fix := fmt.Sprintf("ALTER TABLE %s SET LOGGED", t)
	return fmt.Sprintf("partition %s of %s is unlogged, and its rows are not in the log", t, parent), fix,
		fix + "; then `outboxd verify` tells which of its rows Kafka lacks: insert those anew"
}

// heirs gives those of our tables. One that OUTBOXD_TABLES names is no such heir, and may have heirs of its own.
func (s *Source) heirs(ctx context.Context, conn *pgx.Conn) ([]heir, error) {
	schemas, names := split(s.tables)
	var all []heir
	rows, err := conn.Query(ctx, `
		SELECT n.nspname::text, c.relname::text, pn.nspname::text, p.relname::text, c.relispartition, c.relkind = 'f'
		FROM pg_class t JOIN pg_namespace tn ON tn.oid = t.relnamespace
		CROSS JOIN LATERAL (SELECT inhrelid, inhparent FROM pg_inherits WHERE inhparent = t.oid
			UNION SELECT inhrelid, inhparent FROM `+partitionsOf+`) h(child, parent)
		JOIN pg_class c ON c.oid = h.child JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_class p ON p.oid = h.parent JOIN pg_namespace pn ON pn.oid = p.relnamespace
		WHERE (tn.nspname, t.relname) IN (SELECT * FROM unnest($1::text[], $2::text[])) AND c.relpersistence <> 't'
		  AND (NOT c.relispartition OR c.relkind = 'f' OR c.relkind = 'r' AND c.relpersistence = 'u')
		ORDER BY 1, 2`, schemas, names)
	if err == nil {
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[heir])
	}
	if err != nil {
		return nil, s.explain(fmt.Errorf("look for what inherits from the outbox tables: %w", err))
	}
	return slices.DeleteFunc(all, s.names), nil
}

// names reports whether OUTBOXD_TABLES names h, so that its rows are published under its own name.
func (s *Source) names(h heir) bool {
	return !h.Partition && (slices.Contains(s.cfg.Tables, h.table()) || slices.Contains(s.cfg.Tables, TableName{Name: h.Name}))
}

// mustBeWhole refuses a first start with tables whose heirs would be passed over.
func (s *Source) mustBeWhole(ctx context.Context, conn *pgx.Conn) error {
	heirs, err := s.heirs(ctx, conn)
	if err != nil || len(heirs) == 0 {
		return err
	}
	found, fix := make([]string, len(heirs)), make([]string, len(heirs))
	for i, h := range heirs {
		found[i], fix[i], _ = h.tell()
	}
	return fault.Config(fault.CodeTableUnusable, strings.Join(fix, "; "), nil, "%s", strings.Join(found, "; "))
}

// warnOfHeirs names each once an hour. Where a place is saved they hold nothing up.
func (s *Source) warnOfHeirs(heirs []heir) {
	for _, h := range heirs {
		if now := time.Now(); now.Sub(s.told[h]) >= time.Hour {
			s.told[h] = now
			found, _, fix := h.tell()
			s.log.Warn("rows that belong to an outbox table are not published", zap.String("found", found), zap.String("fix", fix))
		}
	}
}
