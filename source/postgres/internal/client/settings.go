package client

import (
	"context"
	"maps"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// sessionSettings are the startup parameters of every session. They override the defaults of server, database and role.
func sessionSettings() map[string]string {
	return map[string]string{
		// These fix the text of values and type names in the WAL stream and in query results, whatever the writer's settings.
		"client_encoding":       "UTF8",
		"datestyle":             "ISO",
		"intervalstyle":         "postgres",
		"extra_float_digits":    "3",
		"bytea_output":          "hex",
		"timezone":              "UTC",
		"quote_all_identifiers": "off",

		"standard_conforming_strings":   "on",
		"row_security":                  "off",    // rows that a policy hides cause an error instead of being left out
		"client_min_messages":           "notice", // PostgreSQL 18 reports rows that it skips only by a warning
		"jit":                           "off",    // compiling the periodic catalog queries costs more than running them
		"exit_on_error":                 "off",
		"default_transaction_isolation": "read committed",

		// Sessions read whole tables, and wait for old transactions and for Kafka. Contexts bound them instead.
		"statement_timeout":                   "0",
		"idle_in_transaction_session_timeout": "0",
		"idle_session_timeout":                "0",
		"lock_timeout":                        "30s", // other sessions may queue after a waiting lock request
	}
}

// setParams adds startup parameters. The server ignores the case of names, so the URL's other spellings are removed.
func setParams(c *pgconn.Config, params map[string]string) {
	maps.DeleteFunc(c.RuntimeParams, func(name, _ string) bool { return params[strings.ToLower(name)] != "" })
	maps.Copy(c.RuntimeParams, params)
}

// lateSettings cannot be startup parameters: transaction_timeout is unknown before PostgreSQL 17,
// target_session_attrs=read-write tests the server's own read-only default, and the inherited search_path
// stays, after pg_catalog, for the operator's snapshot expressions.
const lateSettings = `SELECT
	CASE WHEN pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL THEN pg_catalog.set_config('transaction_timeout', '0', false) END,
	pg_catalog.set_config('default_transaction_read_only', 'off', false),
	pg_catalog.set_config('search_path', pg_catalog.rtrim(pg_catalog.concat('pg_catalog, ', pg_catalog.current_setting('search_path')), ', '), false)`

func configureSession(ctx context.Context, conn *pgconn.PgConn) error {
	_, err := conn.Exec(ctx, lateSettings).ReadAll()
	return Wrap(err, "configure the session")
}
