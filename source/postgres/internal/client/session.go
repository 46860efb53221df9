package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source/postgres/internal/advice"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Session describes the server's end of a connection.
type Session struct {
	// PID is the backend's process ID. PgConn.PID is only a cancel key: a proxy, such as Neon's, may invent it.
	PID      uint32
	Provider advice.Provider
}

const sessionKey = "outboxd.session"

// SessionOf returns the Session of a connection that a Client opened.
func SessionOf(conn *pgconn.PgConn) Session {
	s, _ := conn.CustomData()[sessionKey].(Session)
	return s
}

// configureSession makes sure that conn has a backend of its own, and that the settings of c are in effect there.
// It sets nothing before it has ruled out a pooler, whose next client would inherit the settings.
func configureSession(ctx context.Context, conn *pgconn.PgConn, c *pgconn.Config) error {
	if err := identify(ctx, conn, c.Host); err != nil {
		return Wrap(err, "identify the session")
	}
	if err := rejectPooler(ctx, conn, c); err != nil {
		return err
	}
	err := applySettings(ctx, conn, c.RuntimeParams, forSession)
	if RejectedParameter(err) {
		return explainConnect(c, false, err) // as if the server had rejected it at startup
	}
	return Wrap(err, "configure the session")
}

// configureTransaction begins a transaction, and applies the settings to it alone.
func configureTransaction(ctx context.Context, conn *pgconn.PgConn, host string, settings map[string]string) error {
	if _, err := conn.Exec(ctx, "BEGIN ISOLATION LEVEL READ COMMITTED").ReadAll(); err != nil {
		return Wrap(err, "begin a transaction")
	}
	if err := identify(ctx, conn, host); err != nil {
		return Wrap(err, "identify the session")
	}
	return Wrap(applySettings(ctx, conn, settings, forTransaction), "configure the transaction")
}

// identify asks the server for the backend's pid and for the providers' signatures, and stores the Session in conn.
func identify(ctx context.Context, conn *pgconn.PgConn, host string) error {
	rows, err := queryPairs(ctx, conn, "SELECT pg_catalog.pg_backend_pid(), "+advice.SignaturesSQL())
	if err != nil {
		return err
	}
	pidText, signatures := rows[0].key, rows[0].value
	pid, err := strconv.ParseUint(pidText, 10, 32)
	conn.CustomData()[sessionKey] = Session{PID: uint32(pid), Provider: advice.DetectProvider(host, signatures)}
	return err
}

// rejectPoolerHost refuses the host name of a provider's pooler.
func rejectPoolerHost(host string) error {
	if advice.IsPooler(host) {
		return poolerError(advice.DetectProvider(host, ""), fmt.Errorf("%s is the host name of a pooler", host))
	}
	return nil
}

// rejectPooler returns a fault if conn leads to a pooler. A pooler shares backends, so a lock that outboxd takes would
// pass to the next client. A proxy that starts a backend for each client is accepted.
//
// A pooler and such a proxy both announce a pid other than the backend's. But only the proxy's backend has our
// application_name from its startup packet: a pooler starts its backends without it, and sets it later if at all.
func rejectPooler(ctx context.Context, conn *pgconn.PgConn, c *pgconn.Config) error {
	session := SessionOf(conn)
	if conn.PID() == session.PID { // a direct connection
		return nil
	}

	const query = "SELECT source, setting FROM pg_catalog.pg_settings WHERE name = 'application_name'"
	rows, err := queryPairs(ctx, conn, query)
	if err != nil {
		return Wrap(err, "identify the session")
	}
	setAtStartup := rows[0].key == "client" // pg_settings.source of a parameter from the startup packet
	name := rows[0].value
	isOurs := name != "" && strings.HasPrefix(c.RuntimeParams["application_name"], name) // the server truncates it
	if setAtStartup && isOurs {
		return nil
	}
	cause := fmt.Errorf("the server's session with pid %d was not started for this connection", session.PID)
	return poolerError(session.Provider, cause)
}

// startupOnly lists the parameters that cannot be set in a session. Querying pg_settings for them would slow every
// connection.
const startupOnly = `'ignore_system_indexes', 'jit_debugging_support', 'jit_profiling_support', 'log_connections', 'log_disconnections', 'post_auth_delay'`

// settingScope says how long a setting lasts. It is the is_local argument of set_config.
type settingScope bool

const (
	forSession     settingScope = false
	forTransaction settingScope = true
)

// applySettings sets the startup parameters that a proxy has dropped. It then reads all of them back in another
// statement. A pooler may send that statement to another backend, and the lost settings then reveal the pooler.
func applySettings(ctx context.Context, conn *pgconn.PgConn, params map[string]string, scope settingScope) error {
	if err := applyLiteralSettings(ctx, conn, scope); err != nil {
		return err
	}

	var values []string
	for _, name := range slices.Sorted(maps.Keys(params)) {
		if name != "replication" && name != "options" { // those are part of the protocol, not settings
			values = append(values, "("+pgsql.Literal(name)+", "+pgsql.Literal(params[name])+")")
		}
	}
	from := " FROM (VALUES " + strings.Join(values, ", ") + ") s(name, value)"

	// Set each parameter that differs and can be set, and return the value that each one has afterwards.
	applied, err := queryPairs(ctx, conn, fmt.Sprintf(`SELECT name, CASE
		WHEN pg_catalog.current_setting(name, true) = value THEN value
		WHEN pg_catalog.lower(name) IN (%s) THEN pg_catalog.current_setting(name)
		ELSE pg_catalog.set_config(name, value, %t) END`, startupOnly, scope)+from)
	if err != nil {
		return err
	}

	// The same round trip also makes the settings that cannot be startup parameters.
	readBack := "SELECT name, pg_catalog.current_setting(name, true)" + from
	current, err := queryPairs(ctx, conn, readBack+"; "+fmt.Sprintf(postConnectSettings, scope))
	if err != nil {
		return err
	}
	for _, setting := range applied {
		if !slices.Contains(current, setting) {
			return poolerError(SessionOf(conn).Provider, fmt.Errorf("the session did not keep its %s", setting.key))
		}
	}
	return nil
}

// applyLiteralSettings sets the two parameters that decide how the server parses string literals, unless they are set.
func applyLiteralSettings(ctx context.Context, conn *pgconn.PgConn, scope settingScope) error {
	if conn.ParameterStatus("client_encoding") == "UTF8" && conn.ParameterStatus("standard_conforming_strings") == "on" {
		return nil
	}
	const statement = "SELECT pg_catalog.set_config('client_encoding', 'UTF8', %t), pg_catalog.set_config('standard_conforming_strings', 'on', %[1]t)"
	_, err := conn.Exec(ctx, fmt.Sprintf(statement, scope)).ReadAll()
	return err
}

// pair is a row with two columns.
type pair struct{ key, value string }

// queryPairs returns the rows of the first statement, which must have two columns and at least one row. It uses the
// simple protocol, because a replication connection supports no other.
func queryPairs(ctx context.Context, conn *pgconn.PgConn, statements string) ([]pair, error) {
	results, err := conn.Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) == 0 || len(results[0].Rows) == 0 || len(results[0].Rows[0]) != 2 {
		return nil, errors.New("the server returned an unexpected result")
	}
	pairs := make([]pair, len(results[0].Rows))
	for i, row := range results[0].Rows {
		pairs[i] = pair{string(row[0]), string(row[1])}
	}
	return pairs, nil
}
