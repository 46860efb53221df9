package postgres

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
)

// A wrong setting can look like a loss. These precede any advice that would destroy a slot or a checkpoint.
const (
	checkHost  = "check first that OUTBOXD_SOURCE_URL names the current primary and not a copy of it. If it does, "
	checkNames = "check first that OUTBOXD_NAME, OUTBOXD_CHECKPOINT, OUTBOXD_KAFKA_BROKERS, OUTBOXD_POSTGRES_SLOT and OUTBOXD_SOURCE_URL are this connector's. If they are, "
)

// otherPublication names a publication that the slot may belong to, when the configured one does not exist.
// It returns "" if none carries an outbox table or has the slot's name.
func (s *Source) otherPublication(ctx context.Context, conn *pgx.Conn) (name string, err error) {
	schemas, names := split(s.tables)
	err = conn.QueryRow(ctx, `
		SELECT pubname::text FROM pg_publication WHERE pubname = $1 OR pubname IN (
			SELECT pubname FROM pg_publication_tables WHERE (schemaname, tablename) IN (SELECT * FROM unnest($2::text[], $3::text[])))
		ORDER BY pubname = $1 DESC, 1 LIMIT 1`, s.cfg.Slot, schemas, names).Scan(&name)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return "", s.explain(fmt.Errorf("list the publications: %w", err))
	}
	return name, nil
}

var nameSeparators = regexp.MustCompile(`[^a-z0-9]+`)

// mustBeNew refuses a first start that results from renaming the table: the default connector name is made of
// database and table, so it changes too, and the old slot would be abandoned with its unread events.
func (s *Source) mustBeNew(ctx context.Context, conn *pgx.Conn) error {
	word := func(name string) string {
		return strings.Trim(nameSeparators.ReplaceAllString(strings.ToLower(name), "_"), "_")
	}
	prefix := word(conn.Config().Database) + "_"
	if len(s.tables) == 0 || !strings.HasPrefix(s.cfg.Slot, prefix) || !strings.HasSuffix(s.cfg.Slot, word(s.tables[0].Name)) {
		return nil
	}
	var slot string
	err := conn.QueryRow(ctx, `
		SELECT s.slot_name::text FROM pg_replication_slots s JOIN pg_publication_tables p ON p.pubname = s.slot_name
		JOIN pg_publication b ON b.pubname = p.pubname AND NOT (b.puballtables AND b.pubupdate) -- that is a general CDC tool's
		WHERE s.database = current_database() AND NOT s.active AND starts_with(s.slot_name::text, $1) AND p.schemaname = $2 AND p.tablename = $3
		ORDER BY 1 LIMIT 1`, prefix, s.tables[0].Schema, s.tables[0].Name).Scan(&slot)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return s.explain(fmt.Errorf("look for other slots of table %s: %w", s.tables[0], err))
	}
	return fault.Config(fault.CodeStartChoice,
		fmt.Sprintf("if that slot is outboxd's and the table was renamed, continue with OUTBOXD_NAME=%s (nothing is lost). If it is another program's, or for an additional connector, set OUTBOXD_NAME to a name that does not begin with the database's", strings.ReplaceAll(slot, "_", "-")), nil,
		"this is the first start of connector %q, but inactive slot %q already follows table %s and may hold unpublished events", s.cfg.Name, slot, s.tables[0])
}
