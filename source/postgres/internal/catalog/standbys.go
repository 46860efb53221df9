package catalog

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strconv"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// physicalSenders selects the WAL senders that feed standbys. Logical ones, such as outboxd's, have a database.
const physicalSenders = `FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL`

// Replicated returns the LSN up to which the WAL is flushed on the standbys that a commit waits for, or 0 if too few
// of them are connected. It also returns synchronous_standby_names; if that is empty, the LSN is meaningless.
func (c *Conn) Replicated(ctx context.Context) (lsn pglogrepl.LSN, names string, err error) {
	// The array has the flush LSN of each candidate, in the order in which the server chooses among them: with ANY
	// (quorum) the most advanced first, and with FIRST by priority.
	const query = `
		SELECT current_setting('synchronous_standby_names'), ARRAY(
			SELECT r.flush_lsn::text ` + physicalSenders + `
			  AND r.sync_priority > 0 AND r.state IN ('streaming', 'stopping') AND r.flush_lsn IS NOT NULL
			ORDER BY CASE WHEN r.sync_state = 'quorum' THEN r.flush_lsn END DESC,
			         r.sync_priority,
			         r.sync_state <> 'sync')`
	var flushed []string
	if err := c.QueryRow(ctx, query).Scan(&names, &flushed); err != nil {
		return 0, names, client.Wrap(err, "read the standbys' progress")
	}
	required := requiredStandbys(names)
	if len(flushed) < required {
		return 0, names, nil
	}

	slowest := pglogrepl.LSN(math.MaxUint64)
	for _, text := range flushed[:required] {
		standby, err := pglogrepl.ParseLSN(text)
		if err != nil {
			return 0, names, err
		}
		slowest = min(slowest, standby)
	}
	return slowest, names, nil
}

// standbyCount captures the number in "FIRST 2 (a, b, c)", "ANY 2 (a, b, c)" or "2 (a, b, c)".
var standbyCount = regexp.MustCompile(`(?i)^\s*(?:(?:first|any)\s+)?(\d+)\s*\(`)

// requiredStandbys returns how many standbys a value of synchronous_standby_names requires.
func requiredStandbys(names string) int {
	if m := standbyCount.FindStringSubmatch(names); m != nil {
		n, _ := strconv.Atoi(m[1]) // the server has validated it
		return n
	}
	return 1
}

// RequireStandbyProgress returns a fault if the role cannot see what Replicated needs.
func (c *Conn) RequireStandbyProgress(ctx context.Context) error {
	var granted bool
	if err := c.QueryRow(ctx, "SELECT pg_has_role('pg_read_all_stats', 'USAGE')").Scan(&granted); err != nil {
		return client.Wrap(err, "check the privilege to read pg_stat_replication")
	}
	if granted {
		return nil
	}
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
		fmt.Sprintf("OUTBOXD_POSTGRES_WAIT_FOR_STANDBY is set, but role %q may not see the standbys' progress", c.Role()),
		fault.SQL("", c.GrantStandbyProgressSQL()))
}

// GrantStandbyProgressSQL returns the statement that satisfies RequireStandbyProgress.
func (c *Conn) GrantStandbyProgressSQL() string {
	return "GRANT pg_read_all_stats TO " + pgsql.Quote(c.Role())
}

// Standbys is what any role can learn about a primary's standbys.
type Standbys struct {
	Connected int
	// HaveSlots is set if a standby reports that it has a logical slot. The report does not say which.
	HaveSlots bool
	// OtherSlots is set if the primary has permanent logical slots other than the connector's.
	OtherSlots bool
	// Awaited is set if synchronized_standby_slots makes failover slots wait for a standby.
	Awaited bool
}

// ReadStandbys describes the server's standbys. With hot_standby_feedback, the logical slots of a standby show as the
// catalog_xmin of its physical slot.
func (c *Conn) ReadStandbys(ctx context.Context) (s Standbys, err error) {
	const query = `
		SELECT (SELECT count(*) ` + physicalSenders + `),
		       EXISTS (SELECT FROM pg_replication_slots
		               WHERE slot_type = 'physical' AND active AND catalog_xmin IS NOT NULL),
		       EXISTS (SELECT FROM pg_replication_slots
		               WHERE slot_type = 'logical' AND NOT temporary AND slot_name <> $1),
		       coalesce(current_setting('synchronized_standby_slots', true), '') <> ''`
	err = c.QueryRow(ctx, query, c.Slot).Scan(&s.Connected, &s.HaveSlots, &s.OtherSlots, &s.Awaited)
	return s, client.Wrap(err, "look for standbys")
}
