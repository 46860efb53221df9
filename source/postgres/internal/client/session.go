package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Session describes the server's end of a connection.
type Session struct {
	// PID is the backend's process ID. PgConn.PID is only a cancel key: a proxy, such as Neon's, may invent it.
	PID      uint32
	Provider fixes.Provider
	// Server is the time at which the server was started. Unlike the system identifier, it tells a primary from its
	// standbys and clones.
	Server string
	User   string
}

const sessionKey = "outboxd.session"

// SessionOf returns the Session of a connection that a Client opened.
func SessionOf(conn *pgconn.PgConn) Session {
	s, _ := conn.CustomData()[sessionKey].(Session)
	return s
}

// configureSession makes sure that conn has a backend of its own, and that the settings of c are in effect there.
// It sets nothing before it has ruled out a pooler whose next client would inherit the settings. Pgpool-II is not such
// a pooler, because it reuses a backend only for a client with the same startup packet.
func configureSession(ctx context.Context, conn *pgconn.PgConn, c *pgconn.Config) error {
	statements := identifyQuery
	if parsesLiterals(conn) {
		statements += "; " + finishDirectSQL(conn.PID(), c.RuntimeParams)
	}
	answer := conn.Exec(ctx, statements)
	// A replication session cannot take the probe, but an SQL session precedes each. conn is busy unless Exec has failed.
	probes := c.RuntimeParams["replication"] == "" && conn.IsBusy()
	var probeErr error
	if probes {
		probeErr = sendPgpoolProbe(conn)
	}
	results, err := answer.ReadAll()
	if err := cmp.Or(err, probeErr); err != nil {
		return explainSettings(c, err, "identify the session")
	}
	if err := identify(conn, c.Host, results); err != nil {
		return Wrap(err, "identify the session")
	}
	if probes {
		if err := rejectPgpool(ctx, conn); err != nil {
			return err
		}
	}
	if len(results) > 1 && len(results[1].Rows) > 0 { // the usual case
		return nil
	}

	if err := rejectPooler(ctx, conn, c); err != nil {
		return err
	}
	return explainSettings(c, applySettings(ctx, conn, c.RuntimeParams, forSession), "configure the session")
}

func explainSettings(c *pgconn.Config, err error, operation string) error {
	if RejectedParameter(err) {
		return explainConnect(c, false, err) // as if the server had rejected it at startup
	}
	return Wrap(err, "%s", operation)
}

// finishDirectSQL returns a statement that makes the postConnectSettings and returns a row, if the backend has the pid
// that was announced and all of params are in effect already. The startup packet has then reached it, so there is no
// pooler to rule out and nothing to read back. Otherwise the statement leaves no setting behind.
//
// The server may show a value in another spelling, such as 15s for 15000ms. Setting it until the end of the transaction
// reveals that spelling. OFFSET 0 makes the server read the old value before that.
func finishDirectSQL(announcedPID uint32, params map[string]string) string {
	return fmt.Sprintf(`%s
		WHERE CASE WHEN pg_catalog.pg_backend_pid() = %d THEN (
			SELECT pg_catalog.bool_and(was IS NOT DISTINCT FROM %s)
			FROM (SELECT name, value, pg_catalog.current_setting(name, true) AS was FROM %s OFFSET 0) s) END`,
		fmt.Sprintf(postConnectSettings, forSession), announcedPID, applySQL(forTransaction), settingsSQL(params))
}

// configureTransaction begins a transaction, and applies the settings to it alone.
func configureTransaction(ctx context.Context, conn *pgconn.PgConn, host string, settings map[string]string) error {
	results, err := conn.Exec(ctx, "BEGIN ISOLATION LEVEL READ COMMITTED; "+identifyQuery).ReadAll()
	if err != nil {
		return Wrap(err, "begin a transaction")
	}
	if err := identify(conn, host, results[1:]); err != nil {
		return Wrap(err, "identify the session")
	}
	return Wrap(applySettings(ctx, conn, settings, forTransaction), "configure the transaction")
}

// identifyQuery asks for the backend's pid, the providers' signatures and the server's start time.
var identifyQuery = "SELECT pg_catalog.pg_backend_pid(), " + fixes.SignaturesSQL() +
	", EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time())"

var errUnexpectedResult = errors.New("the server returned an unexpected result")

// identify stores the Session in conn. The first of results is that of identifyQuery.
func identify(conn *pgconn.PgConn, host string, results []*pgconn.Result) error {
	if len(results) == 0 || len(results[0].Rows) == 0 || len(results[0].Rows[0]) != 3 {
		return errUnexpectedResult
	}
	row := results[0].Rows[0]
	pid, err := strconv.ParseUint(string(row[0]), 10, 32)
	conn.CustomData()[sessionKey] = Session{
		PID:      uint32(pid),
		Provider: fixes.DetectProvider(host, string(row[1])),
		Server:   string(row[2]),
		User:     conn.ParameterStatus("session_authorization"),
	}
	return err
}

// rejectPoolerHost refuses the host name of a provider's pooler.
func rejectPoolerHost(host string) error {
	if fixes.IsPooler(host) {
		return poolerError(fixes.DetectProvider(host, ""), fmt.Errorf("%s is the host name of a pooler", host))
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
	if conn.PID() == session.PID { // a direct connection, because rejectPgpool has accepted it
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

	from := " FROM " + settingsSQL(params)
	applied, err := queryPairs(ctx, conn, "SELECT name, "+applySQL(scope)+from)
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

// settingsSQL returns a FROM item with the name and the value of each setting among params.
func settingsSQL(params map[string]string) string {
	var values []string
	for _, name := range slices.Sorted(maps.Keys(params)) {
		if name != "replication" && name != "options" { // those are part of the protocol, not settings
			values = append(values, "("+pgsql.Literal(name)+", "+pgsql.Literal(params[name])+")")
		}
	}
	return "(VALUES " + strings.Join(values, ", ") + ") s(name, value)"
}

// applySQL returns an expression on a row of settingsSQL. It sets the parameter if that differs and can be set, and
// yields the value that it has afterwards.
func applySQL(scope settingScope) string {
	return fmt.Sprintf(`CASE
		WHEN pg_catalog.current_setting(name, true) = value THEN value
		WHEN pg_catalog.lower(name) IN (%s) THEN pg_catalog.current_setting(name)
		ELSE pg_catalog.set_config(name, value, %t) END`, startupOnly, scope)
}

// parsesLiterals reports whether the server reads string literals as pgsql.Literal writes them.
func parsesLiterals(conn *pgconn.PgConn) bool {
	return conn.ParameterStatus("client_encoding") == "UTF8" && conn.ParameterStatus("standard_conforming_strings") == "on"
}

// applyLiteralSettings sets the two parameters that decide how the server parses string literals, unless they are set.
func applyLiteralSettings(ctx context.Context, conn *pgconn.PgConn, scope settingScope) error {
	if parsesLiterals(conn) {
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
		return nil, errUnexpectedResult
	}
	pairs := make([]pair, len(results[0].Rows))
	for i, row := range results[0].Rows {
		pairs[i] = pair{string(row[0]), string(row[1])}
	}
	return pairs, nil
}
