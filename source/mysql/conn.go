package mysql

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// session is a connection for SQL. One goroutine uses it.
type session struct {
	*client.Conn
	source *Source
	addr   string // where it is connected to
}

// connect logs in: while the lease is held at the address it was taken at, else at the first one that will do.
func (s *Source) connect(ctx context.Context) (*session, error) {
	if s.held != "" {
		return s.connectTo(ctx, s.held)
	}
	var errs []error
	for _, addr := range s.endpoint.addrs {
		q, err := s.connectTo(ctx, addr)
		if err == nil && len(s.endpoint.addrs) > 1 {
			if err = q.mustTakeWrites(ctx); err != nil {
				q.close()
				err = fmt.Errorf("connect to %s: %w", addr, err)
			}
		}
		if err == nil {
			return q, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

func (s *Source) connectTo(ctx context.Context, addr string) (*session, error) {
	conn, err := s.dial(ctx, addr)
	if err != nil {
		return nil, s.explain(fmt.Errorf("connect to %s: %w", addr, err))
	}
	q := &session{Conn: conn, source: s, addr: addr}
	if err := q.configure(ctx); err != nil {
		_ = q.Close()
		return nil, fmt.Errorf("set up the session on %s: %w", addr, err)
	}
	return q, nil
}

// mustTakeWrites passes a replica of a list of hosts over: two instances with leases on two servers would both be active.
func (q *session) mustTakeWrites(ctx context.Context) error {
	readOnly, err := q.readOnly(ctx)
	if err == nil && readOnly {
		err = errReplica
	}
	if err == nil {
		_, err = q.cluster(ctx)
	}
	return err
}

func (q *session) readOnly(ctx context.Context) (bool, error) {
	v, err := q.value(ctx, "SELECT @@global.read_only")
	if err != nil {
		return false, fmt.Errorf("ask whether the server takes writes: %w", err)
	}
	return isReadOnly(v), nil
}

// isReadOnly reads @@read_only: 0 or 1, and from MariaDB 12.0.1 on OFF, ON or a stricter form of ON.
func isReadOnly(value string) bool { return value != "0" && value != "OFF" }

// errReplica passes when somebody promotes the server.
var errReplica = errors.New("the server is read_only, and one of several hosts that takes writes is looked for")

func (s *Source) dial(ctx context.Context, addr string) (*client.Conn, error) {
	secure, err := s.endpoint.ssl.config()
	if err != nil {
		return nil, fmt.Errorf("read the source's certificates: %w", err)
	}
	conn, err := s.dialWith(ctx, addr, secure)
	if s.endpoint.ssl.mode == "PREFERRED" && lacksTLS(err) {
		return s.dialWith(ctx, addr, nil)
	}
	return conn, err
}

// lacksTLS reports whether the server offers no TLS. The library has no error value for this.
func lacksTLS(err error) bool {
	return err != nil && strings.Contains(err.Error(), "does not support TLS")
}

func (s *Source) dialWith(ctx context.Context, addr string, secure *tls.Config) (*client.Conn, error) {
	password := s.endpoint.password
	if s.cfg.Password != nil {
		given, err := s.cfg.Password()
		if err != nil {
			return nil, fmt.Errorf("read the source password: %w", err)
		}
		if given != "" {
			password = given
		}
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var raw net.Conn
	stop := func() bool { return true }
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		var err error
		raw, err = (&net.Dialer{}).DialContext(ctx, network, address)
		if err == nil { // the library's login knows no context
			stop = context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
		}
		return raw, err
	}
	conn, err := client.ConnectWithDialer(ctx, "", addr, s.endpoint.user, password, "", dial, func(c *client.Conn) error {
		if err := c.SetCollation("utf8mb4_general_ci"); err != nil { // the library's own is one that MariaDB lacks
			return err
		}
		if secure != nil {
			secure.ServerName, _, _ = net.SplitHostPort(addr)
			c.SetTLSConfig(secure)
		}
		return nil
	})
	if !stop() && err == nil {
		_ = conn.Close()
		return nil, context.Cause(ctx)
	}
	return conn, err
}

// query runs one statement; it ends with ctx.
func (q *session) query(ctx context.Context, statement string, args ...any) (*mysql.Result, error) {
	if deadline, ok := ctx.Deadline(); ok {
		_ = q.SetDeadline(deadline)
	}
	stop := context.AfterFunc(ctx, func() { _ = q.SetDeadline(time.Unix(1, 0)) })
	r, err := q.Execute(statement, args...)
	if !stop() && err != nil {
		return nil, context.Cause(ctx)
	}
	_ = q.SetDeadline(time.Time{})
	if err != nil {
		return nil, q.source.explain(err)
	}
	return r, nil
}

// value gives the first column of the first row; "" when there is none or NULL.
func (q *session) value(ctx context.Context, statement string, args ...any) (string, error) {
	r, err := q.query(ctx, statement, args...)
	if err != nil {
		return "", err
	}
	if r.RowNumber() == 0 {
		return "", nil
	}
	return r.GetString(0, 0)
}

func (q *session) close() {
	if q.Quit() != nil { // it leaves a connection open that it can't write to
		_ = q.Close()
	}
}

// server is what we need to know of the server we are connected to.
type server struct {
	account    string // we are logged in as, user@host
	mariadb    bool
	version    string
	uuid       string // MySQL only
	id         string // server_id
	identity   string // tells the server from another at the same address
	readOnly   bool   // it takes no writes but those of its primary …
	silent     bool   // … which its log leaves out
	gtids      bool   // GTIDs are on
	metadata   string // binlog_row_metadata
	image      string // binlog_row_image
	provider   provider
	cluster    cluster
	folds      bool              // names are kept in lower case
	collations map[uint64]string // character set of each
}

// ask reads the server's settings and refuses one that can't serve.
func (s *Source) ask(ctx context.Context, q *session) (server, error) {
	r, err := q.query(ctx, "SELECT @@version, @@log_bin, @@binlog_format, @@binlog_row_image, @@lower_case_table_names, CURRENT_USER(), @@server_id, @@basedir")
	if err != nil {
		return server{}, fmt.Errorf("ask the server's settings: %w", err)
	}
	text := func(i int) string { v, _ := r.GetString(0, i); return v }
	v := server{version: text(0), account: text(5), id: text(6), mariadb: strings.Contains(text(0), "MariaDB")}
	v.folds, v.image, v.provider = text(4) != "0", text(3), providerOf(text(0), text(7))
	if err := v.requireSupported(); err != nil {
		return v, err
	}
	if v.cluster, err = q.cluster(ctx); err != nil {
		return v, err
	}
	if text(1) != "1" {
		return v, fault.Config(fault.CodeServerSetting, v.turnOnLog(), nil, "the binary log is off (log_bin)")
	}
	if format := text(2); format != "ROW" {
		return v, fault.Config(fault.CodeServerSetting, v.set("binlog_format", "ROW"), nil,
			"binlog_format is %q, rows are logged only with \"ROW\"; applications must reconnect after it is changed", format)
	}
	if !v.wholeRows() {
		s.log.Warn("binlog_row_image is not FULL: a column an INSERT does not name may be absent from the log", zap.String("binlog_row_image", v.image),
			zap.String("fix", v.set("binlog_row_image", "FULL")))
	}
	if v.metadata, err = q.value(ctx, "SELECT @@binlog_row_metadata"); err != nil && errorCode(err) != 1193 {
		return v, fmt.Errorf("ask the server's settings: %w", err)
	}
	if err := v.identify(ctx, q); err != nil {
		return v, err
	}
	if v.gtids = v.mariadb; !v.mariadb {
		mode, err := q.value(ctx, "SELECT @@gtid_mode")
		if err != nil {
			return v, fmt.Errorf("ask the server's settings: %w", err)
		}
		v.uuid, v.gtids = v.identity, mode == "ON"
	}
	v.collations, err = v.askCollations(ctx, q)
	return v, err
}

// wholeRows reports whether an inserted row is logged with all its columns. FULL_NODUP saves on updates alone.
func (v *server) wholeRows() bool { return v.image == "FULL" || v.image == "FULL_NODUP" }

// logged is a table's name as the log has it.
func (v *server) logged(t TableName) TableName {
	if v.folds {
		return TableName{strings.ToLower(t.Schema), strings.ToLower(t.Name)}
	}
	return t
}

// identify asks which server this is, and what it is among those that follow one another.
func (v *server) identify(ctx context.Context, q *session) error {
	r, err := q.query(ctx, "SELECT "+v.identitySQL()+", @@global.read_only, @@global.log_slave_updates")
	if err != nil {
		return fmt.Errorf("ask the server's identity: %w", err)
	}
	text := func(i int) string { v, _ := r.GetString(0, i); return v }
	v.identity, v.readOnly, v.silent = text(0), isReadOnly(text(1)), false
	if text(2) != "1" {
		v.silent, err = v.follows(ctx, q)
	}
	return err
}

func (v *server) identitySQL() string {
	if v.mariadb {
		return "CONCAT_WS(' ', @@server_id, @@hostname, @@port, @@datadir)"
	}
	return "@@server_uuid"
}

// requireSame fails if q is connected to another server, where positions validated on this one may mean something else.
func (v *server) requireSame(ctx context.Context, q *session) error {
	identity, err := q.value(ctx, "SELECT "+v.identitySQL())
	if err == nil && identity != v.identity {
		err = fmt.Errorf("connections to %s reach different servers (%s, then %s); if it is a load balancer, list the servers in OUTBOXD_SOURCE_URL instead", q.addr, v.identity, identity)
	}
	return err
}

// follows reports whether the server is a replica.
func (v *server) follows(ctx context.Context, q *session) (bool, error) {
	question := "SHOW REPLICA STATUS"
	if v.mariadb { // which wants one more right for that
		question = "SELECT 1 FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_RUNNING' AND VARIABLE_VALUE > 0"
	}
	r, err := q.query(ctx, question)
	if errorCode(err) == 1064 { // MySQL before 8.0.22
		r, err = q.query(ctx, "SHOW SLAVE STATUS")
	}
	if err != nil {
		return false, v.missingGrant(fmt.Errorf("ask whether the server is a replica: %w", err), v.clientGrant())
	}
	return r.RowNumber() > 0, nil
}

// mustLog refuses a server that writes only what its log leaves out.
func (v *server) mustLog() error {
	if !v.readOnly || !v.silent {
		return nil
	}
	return fault.Config(fault.CodeServerSetting, "name the primary in OUTBOXD_SOURCE_URL; or turn on "+v.logsUpdates()+" in this server's configuration, and restart it", nil,
		"the server is a replica, and what it applies is not in its log (%s is off)", v.logsUpdates())
}

func (v *server) logsUpdates() string {
	if v.mariadb {
		return "log_slave_updates"
	}
	return "log_replica_updates"
}

// askCollations reads which character set each collation number stands for.
func (v *server) askCollations(ctx context.Context, q *session) (map[uint64]string, error) {
	r, err := q.query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY WHERE ID IS NOT NULL")
	if err != nil { // MySQL, and MariaDB before 10.10, have the numbers elsewhere
		r, err = q.query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATIONS WHERE ID IS NOT NULL")
	}
	if err != nil {
		return nil, fmt.Errorf("read the collations: %w", err)
	}
	m := make(map[uint64]string, r.RowNumber())
	for i := range r.RowNumber() {
		text, _ := r.GetString(i, 0)
		name, _ := r.GetString(i, 1)
		id, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			continue
		}
		m[id] = name
	}
	return m, nil
}
