package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/internal/readahead"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Session is a connection for SQL statements. It is not safe for concurrent use.
type Session struct {
	*client.Conn
	client *Client
	Addr   string
	user   string
	socket *lockguard.Conn

	loggedInAt   time.Time
	shared       *sharedSession // stands for it in the client's login.Kept; may be nil
	reusable     bool           // another caller could not tell it from a new session; see Client.ReuseSessions
	disconnected bool           // the connection is closed, or has passed to another Session
}

// sessionSettings override the global variables and init_connect in every session. Only MariaDB executes
// a /*M! comment, and only MySQL one with a version from 50700 to 99999.
var sessionSettings = "SET " + strings.Join([]string{
	// Results have the same text as binlog rows, and literals are parsed the same way on every server.
	"NAMES utf8mb4 COLLATE utf8mb4_general_ci",
	"sql_mode = 0", // '' would be NULL under EMPTY_STRING_IS_NULL
	"time_zone = '+00:00'",
	"timestamp = DEFAULT",
	"sql_auto_is_null = 0",
	"lc_messages = 'en_US'", // some errors differ only in their text

	// An idle session must hold no metadata lock. DDL would wait for that lock, and inserts would queue behind the DDL.
	"autocommit = 1",
	"completion_type = 'NO_CHAIN'",

	// Results are complete, however long they take.
	"sql_select_limit = 18446744073709551615", // the largest value, 2^64 - 1
	"max_join_size = 18446744073709551615",
	"sql_big_selects = 1",
	"wait_timeout = 28800", // the servers' default of 8 hours
	fmt.Sprintf("net_write_timeout = %d", int(writeTimeout.Seconds())),
}, ", ") +
	" /*!50708 , max_execution_time = 0 */ /*M!100300 , max_statement_time = 0, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */" +
	// Binlog rows include a generated invisible primary key, so the catalog must show it.
	" /*!80030 , show_gipk_in_create_table_and_information_schema = ON */" +
	// Otherwise a dump omits the transactions that were written with skip_replication.
	" /*M! , skip_replication = 0 */"

// isolationSetting continues sessionSettings. MariaDB has MySQL's name for the variable since 11.1, and has deprecated
// its own. If a proxy's greeting leads to the wrong name, the statement fails, so the setting is never just missing.
func isolationSetting(greeting string) string {
	mariaDBName := "tx_isolation"
	var major int
	if _, _ = fmt.Sscanf(greeting, "%d.", &major); major >= 12 {
		mariaDBName = "transaction_isolation"
	}
	return " /*!50720 , transaction_isolation = 'REPEATABLE-READ' */ /*M! , " + mariaDBName + " = 'REPEATABLE-READ' */"
}

// configure makes a new session independent of the server's defaults.
func (q *Session) configure(ctx context.Context) error {
	if err := rejectProduct(q.GetServerVersion()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	settings := sessionSettings + isolationSetting(q.GetServerVersion()) + replicaVariables()
	_, err := q.Query(ctx, settings)
	inTransaction := ErrorCode(err) == codeMariaDBSkipReplicationInTransaction || (err == nil && q.IsInTransaction())
	if !inTransaction {
		return err
	}

	// init_connect has opened a transaction, perhaps for an audit row.
	if _, err := q.Query(ctx, "COMMIT AND NO CHAIN NO RELEASE"); err != nil {
		return err
	}
	_, err = q.Query(ctx, settings)
	return err
}

// rejectProduct refuses products that speak MySQL's protocol but serve no binlog, by the version in their greeting.
func rejectProduct(version string) error {
	for _, product := range [...]string{"Vitess", "PlanetScale", "TiDB"} {
		if strings.Contains(strings.ToLower(version), strings.ToLower(product)) {
			fix := "Use a MySQL or MariaDB server, or " + product + "'s own change data capture."
			return fault.Config(fault.CodeServerSetting, fix, nil,
				"the server is %s, which outboxd does not support: it needs MySQL's binlog and locks", product)
		}
	}
	return nil
}

// greetsAsMariaDB reports whether the server's greeting names MariaDB. A proxy's may not.
func (q *Session) greetsAsMariaDB() bool { return strings.Contains(q.GetServerVersion(), "MariaDB") }

// Server returns the Server of the client that opened the session.
func (q *Session) Server() *Server { return &q.client.Server }

// NetConn returns the underlying connection, for reading without the library.
func (q *Session) NetConn() net.Conn { return q.Conn.Conn.Conn }

// socketOf returns the socket that Client.dial has opened for a new session.
func socketOf(q *Session) *lockguard.Conn {
	conn := q.NetConn()
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.(*readahead.Conn).Conn.(*lockguard.Conn)
}

// Result is a result set. Its accessors return zero for NULL and for a row that does not exist.
type Result struct{ *mysql.Result }

// Text returns a value as text.
func (r Result) Text(row, column int) string {
	v, _ := r.GetString(row, column)
	return v
}

// Int returns a numeric value.
func (r Result) Int(row, column int) int64 {
	v, _ := r.GetInt(row, column)
	return v
}

// Query runs one statement. Canceling ctx interrupts it and leaves the session unusable.
func (q *Session) Query(ctx context.Context, statement string, args ...any) (Result, error) {
	if !onlyReads(statement) {
		q.useUp()
	}
	return q.run(ctx, statement, args...)
}

// run is Query for a caller that undoes whatever the statement leaves behind in the session.
func (q *Session) run(ctx context.Context, statement string, args ...any) (r Result, err error) {
	if deadline, ok := ctx.Deadline(); ok {
		_ = q.SetDeadline(deadline)
	}
	if text, ok := interpolate(statement, args); ok {
		statement, args = text, nil
	}
	err = q.interruptible(ctx, func() (err error) {
		r.Result, err = q.Execute(statement, args...)
		return Explain(err)
	})
	return r, err
}

// onlyReads reports whether a statement certainly leaves no setting, transaction or user lock behind.
func onlyReads(statement string) bool {
	verb, _, _ := strings.Cut(statement, " ")
	isQuery := strings.EqualFold(verb, "SELECT") || verb == "SHOW"
	return isQuery && !strings.Contains(statement, "GET_LOCK(")
}

// interpolate replaces each ? by the literal of an argument, which saves the round trip of preparing the statement. The
// literals are exact, because sessionSettings fix the character set and the meaning of a backslash. It gives up on other
// types than string and int, and if the statement has a further ?, as in a quoted name.
func interpolate(statement string, args []any) (text string, ok bool) {
	if len(args) == 0 || strings.Count(statement, "?") != len(args) {
		return "", false
	}
	var b strings.Builder
	for _, arg := range args {
		var before string
		before, statement, _ = strings.Cut(statement, "?")
		b.WriteString(before)
		switch arg := arg.(type) {
		case string:
			b.WriteString(sqltext.QuoteString([]byte(arg)))
		case int:
			b.WriteString(strconv.Itoa(arg))
		default:
			return "", false
		}
	}
	return b.String() + statement, true
}

// interruptible runs an exchange with the server, and makes it fail when ctx ends. The library takes no context.
func (q *Session) interruptible(ctx context.Context, exchange func() error) error {
	stopWatching := context.AfterFunc(ctx, func() { _ = q.SetDeadline(time.Unix(1, 0)) }) // a time in the past
	err := exchange()
	interrupted := !stopWatching()
	if interrupted || err != nil { // even a refusal may not apply to a new session, as after a GRANT
		q.reusable = false
	}
	if interrupted && err != nil {
		return context.Cause(ctx)
	}
	_ = q.SetDeadline(time.Time{})
	return q.socket.Explain(err) // the library keeps only the text of the socket's error
}

// QueryValue returns the first column of the first row, or "" if there is no row or it is NULL.
func (q *Session) QueryValue(ctx context.Context, statement string, args ...any) (string, error) {
	r, err := q.Query(ctx, statement, args...)
	if err != nil {
		return "", err
	}
	if r.RowNumber() == 0 {
		return "", nil
	}
	return r.GetString(0, 0)
}

// Show runs SHOW VARIABLES or SHOW STATUS, and returns the values by their names in lower case.
func (q *Session) Show(ctx context.Context, statement string) (map[string]string, error) {
	r, err := q.Query(ctx, statement)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for i := range r.RowNumber() {
		values[strings.ToLower(r.Text(i, 0))] = r.Text(i, 1)
	}
	return values, nil
}

// TestLock takes a user lock and releases it, and reports whether the session had it. It uses two statements, because a
// proxy may send each to another server session.
func (q *Session) TestLock(ctx context.Context, name string) (works bool, err error) {
	r, err := q.run(ctx, "SELECT GET_LOCK(?, 0)", name)
	if err != nil {
		return false, err
	}
	granted := r.Text(0, 0)
	q.reusable = q.reusable && granted == "1" // the next statement releases the lock, or else fails
	released, err := q.QueryValue(ctx, "SELECT IF(IS_USED_LOCK(?) = CONNECTION_ID(), RELEASE_LOCK(?), 0)", name, name)
	return granted == "1" && released == "1", err
}

// Watch waits for d or until ctx ends, and reports whether the session is still open. It treats any input as the end of
// the session, because a server sends something unrequested only when it disconnects.
func (q *Session) Watch(ctx context.Context, d time.Duration) (open bool) {
	conn := q.NetConn()
	_ = conn.SetReadDeadline(time.Now().Add(d))
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		_ = conn.SetReadDeadline(time.Unix(1, 0)) // a time in the past
		close(interrupted)
	})
	_, err := conn.Read(make([]byte, 1))
	if !stop() {
		<-interrupted // or that deadline could hit the next statement
	}
	_ = conn.SetReadDeadline(time.Time{})
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// Disconnect ends the caller's use of the session. The connection may be kept; see Client.ReuseSessions.
func (q *Session) Disconnect() {
	if q.disconnected {
		return
	}
	kept := q.client.kept.Return(q.shared, q.reusable) || (q.reusable && q.client.spares.put(*q))
	q.disconnected = true
	if !kept {
		q.quit()
	}
}

// quit ends the session cleanly, so that the server does not count it as aborted.
func (q *Session) quit() {
	if err := q.Quit(); err != nil { // Quit leaves the connection open if it cannot write
		_ = q.Close()
	}
}

// requireWritable rejects a replica in a list of hosts. Otherwise two instances could hold leases on different servers.
func (q *Session) requireWritable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	readOnly, err := q.IsReadOnly(ctx)
	if err != nil {
		return err
	}
	if readOnly {
		return errReadOnly
	}
	_, err = q.Cluster(ctx) // fails on a Galera node that is cut off
	return err
}

// IsReadOnly queries read_only, and innodb_read_only, which is the only sign of an Aurora reader.
func (q *Session) IsReadOnly(ctx context.Context) (bool, error) {
	r, err := q.Query(ctx, "SELECT "+ReadOnlyColumns)
	if err != nil {
		return false, fmt.Errorf("query read_only: %w", err)
	}
	return r.ReadOnly(0), nil
}

// ReadOnlyColumns are the two columns that Result.ReadOnly evaluates.
const ReadOnlyColumns = "@@global.read_only, @@global.innodb_read_only"

// ReadOnly is Session.IsReadOnly for a query that has ReadOnlyColumns, beginning at a column.
func (r Result) ReadOnly(column int) bool {
	return isReadOnly(r.Text(0, column)) || isReadOnly(r.Text(0, column+1))
}

// isReadOnly parses @@read_only: 0 or 1, or since MariaDB 12.0.1 OFF, ON or a stricter form of ON.
func isReadOnly(value string) bool { return value != "0" && value != "OFF" }

// errReadOnly is retried, because the server may be promoted.
var errReadOnly = errors.New("the server is read_only, and with several hosts in the URL only a writable one is used")

// Guard ends the session if DDL waits for one of the tables while outboxd is not reading from the session (I10).
func (q *Session) Guard(tables []sqltext.TableName) {
	c := q.client.Clone()
	addr := q.Addr
	connect := func(ctx context.Context) (lockguard.Probe, error) {
		ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
		defer cancel()
		other, err := c.ConnectTo(ctx, addr)
		if err != nil {
			return nil, err
		}
		if _, err := other.Query(ctx, "SET SESSION lock_wait_timeout = 1"); err != nil {
			other.Disconnect()
			return nil, err
		}
		return lockProbe{session: other, tables: tables}, nil
	}
	q.socket.Guard(connect)
}

// lockProbe implements lockguard.Probe. Listing the sessions that wait takes privileges that outboxd does not ask for,
// so it reads each table instead. The read waits behind DDL, as the application's inserts do.
type lockProbe struct {
	session *Session
	tables  []sqltext.TableName
}

func (p lockProbe) Blocks(ctx context.Context) (bool, error) {
	for _, t := range p.tables {
		queryCtx, cancel := context.WithTimeout(ctx, ConnectTimeout)
		err := p.session.TouchTable(queryCtx, t)
		cancel()
		switch {
		case ErrorCode(err) == mysql.ER_LOCK_WAIT_TIMEOUT:
			return true, nil
		case IsMissingTable(err), IsSelectDenied(err): // a dropped or unreadable table must not hide the others
		case err != nil:
			return false, err
		}
	}
	return false, nil
}

func (p lockProbe) Close() { p.session.Disconnect() }
