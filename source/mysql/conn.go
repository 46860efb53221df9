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

// Session is a connection for SQL. One goroutine uses it.
type Session struct {
	*client.Conn
	source *Source
	addr   string // where it is connected to
}

// Connect logs in: while the lease is held at the address it was taken at, else at the first one that will do.
func (s *Source) Connect(ctx context.Context) (*Session, error) {
	if s.held != "" {
		return s.ConnectTo(ctx, s.held)
	}
	var errs []error
	for _, addr := range s.endpoint.addrs {
		q, err := s.ConnectTo(ctx, addr)
		if err == nil && len(s.endpoint.addrs) > 1 {
			if err = q.requireWritable(ctx); err != nil {
				q.Disconnect()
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

func (s *Source) ConnectTo(ctx context.Context, addr string) (*Session, error) {
	conn, err := s.dial(ctx, addr)
	if err != nil {
		return nil, s.explain(fmt.Errorf("connect to %s: %w", addr, err))
	}
	q := &Session{Conn: conn, source: s, addr: addr}
	if err := q.configure(ctx); err != nil {
		_ = q.Close()
		return nil, fmt.Errorf("set up the session on %s: %w", addr, err)
	}
	return q, nil
}

// requireWritable passes a replica of a list of hosts over: two instances with leases on two servers would both be active.
func (q *Session) requireWritable(ctx context.Context) error {
	readOnly, err := q.IsReadOnly(ctx)
	if err == nil && readOnly {
		err = errReadOnly
	}
	if err == nil {
		_, err = q.Cluster(ctx)
	}
	return err
}

func (q *Session) IsReadOnly(ctx context.Context) (bool, error) {
	v, err := q.QueryValue(ctx, "SELECT @@global.read_only")
	if err != nil {
		return false, fmt.Errorf("ask whether the server takes writes: %w", err)
	}
	return isReadOnly(v), nil
}

// isReadOnly reads @@read_only: 0 or 1, and from MariaDB 12.0.1 on OFF, ON or a stricter form of ON.
func isReadOnly(value string) bool { return value != "0" && value != "OFF" }

// errReadOnly passes when somebody promotes the server.
var errReadOnly = errors.New("the server is read_only, and one of several hosts that takes writes is looked for")

func (s *Source) dial(ctx context.Context, addr string) (*client.Conn, error) {
	tlsConfig, err := s.endpoint.ssl.config()
	if err != nil {
		return nil, fmt.Errorf("read the source's certificates: %w", err)
	}
	conn, err := s.dialWith(ctx, addr, tlsConfig)
	if s.endpoint.ssl.mode == "PREFERRED" && lacksTLS(err) {
		return s.dialWith(ctx, addr, nil)
	}
	return conn, err
}

// lacksTLS reports whether the server offers no TLS. The library has no error value for this.
func lacksTLS(err error) bool {
	return err != nil && strings.Contains(err.Error(), "does not support TLS")
}

func (s *Source) dialWith(ctx context.Context, addr string, tlsConfig *tls.Config) (*client.Conn, error) {
	password := s.endpoint.password
	if s.cfg.Password != nil {
		rotated, err := s.cfg.Password()
		if err != nil {
			return nil, fmt.Errorf("read the source password: %w", err)
		}
		if rotated != "" {
			password = rotated
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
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
		if tlsConfig != nil {
			tlsConfig.ServerName, _, _ = net.SplitHostPort(addr)
			c.SetTLSConfig(tlsConfig)
		}
		return nil
	})
	if !stop() && err == nil {
		_ = conn.Close()
		return nil, context.Cause(ctx)
	}
	return conn, err
}

// Query runs one statement; it ends with ctx.
func (q *Session) Query(ctx context.Context, statement string, args ...any) (*mysql.Result, error) {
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

// QueryValue gives the first column of the first row; "" when there is none or NULL.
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

func (q *Session) Disconnect() {
	if q.Quit() != nil { // it leaves a connection open that it can't write to
		_ = q.Close()
	}
}

// Server is what we need to know of the server we are connected to.
type Server struct {
	account         string // we are logged in as, user@host
	MariaDB         bool
	version         string
	UUID            string // MySQL only
	ID              string // server_id
	identity        string // tells the server from another at the same address
	readOnly        bool   // it takes no writes but those of its primary …
	SkipsReplicated bool   // … which its log leaves out
	GTIDMode        bool   // GTIDs are on
	RowMetadata     string // binlog_row_metadata
	RowImage        string // binlog_row_image
	provider        provider
	cluster         Cluster
	FoldsNames      bool              // names are kept in lower case
	collations      map[uint64]string // character set of each
}

// ask reads the server's settings and refuses one that can't serve.
func (s *Source) ask(ctx context.Context, q *Session) (Server, error) {
	r, err := q.Query(ctx, "SELECT @@version, @@log_bin, @@binlog_format, @@binlog_row_image, @@lower_case_table_names, CURRENT_USER(), @@server_id, @@basedir")
	if err != nil {
		return Server{}, fmt.Errorf("ask the server's settings: %w", err)
	}
	text := func(i int) string { v, _ := r.GetString(0, i); return v }
	v := Server{version: text(0), account: text(5), ID: text(6), MariaDB: strings.Contains(text(0), "MariaDB")}
	v.FoldsNames, v.RowImage, v.provider = text(4) != "0", text(3), detectProvider(text(0), text(7))
	if err := v.requireSupported(); err != nil {
		return v, err
	}
	if v.cluster, err = q.Cluster(ctx); err != nil {
		return v, err
	}
	if text(1) != "1" {
		return v, fault.Config(fault.CodeServerSetting, v.enableBinlogFix(), nil, "the binary log is off (log_bin)")
	}
	if format := text(2); format != "ROW" {
		return v, fault.Config(fault.CodeServerSetting, v.SetVariable("binlog_format", "ROW"), nil,
			"binlog_format is %q, rows are logged only with \"ROW\"; applications must reconnect after it is changed", format)
	}
	if !v.LogsFullRows() {
		s.log.Warn("binlog_row_image is not FULL: a column an INSERT does not name may be absent from the log", zap.String("binlog_row_image", v.RowImage),
			zap.String("fix", v.SetVariable("binlog_row_image", "FULL")))
	}
	if v.RowMetadata, err = q.QueryValue(ctx, "SELECT @@binlog_row_metadata"); err != nil && ErrorCode(err) != 1193 {
		return v, fmt.Errorf("ask the server's settings: %w", err)
	}
	if err := v.identify(ctx, q); err != nil {
		return v, err
	}
	if v.GTIDMode = v.MariaDB; !v.MariaDB {
		mode, err := q.QueryValue(ctx, "SELECT @@gtid_mode")
		if err != nil {
			return v, fmt.Errorf("ask the server's settings: %w", err)
		}
		v.UUID, v.GTIDMode = v.identity, mode == "ON"
	}
	v.collations, err = v.queryCollations(ctx, q)
	return v, err
}

// LogsFullRows reports whether an inserted row is logged with all its columns. FULL_NODUP saves on updates alone.
func (v *Server) LogsFullRows() bool { return v.RowImage == "FULL" || v.RowImage == "FULL_NODUP" }

// BinlogName is a table's name as the log has it.
func (v *Server) BinlogName(t TableName) TableName {
	if v.FoldsNames {
		return TableName{strings.ToLower(t.Schema), strings.ToLower(t.Name)}
	}
	return t
}

// identify asks which server this is, and what it is among those that follow one another.
func (v *Server) identify(ctx context.Context, q *Session) error {
	r, err := q.Query(ctx, "SELECT "+v.identitySQL()+", @@global.read_only, @@global.log_slave_updates")
	if err != nil {
		return fmt.Errorf("ask the server's identity: %w", err)
	}
	text := func(i int) string { v, _ := r.GetString(0, i); return v }
	v.identity, v.readOnly, v.SkipsReplicated = text(0), isReadOnly(text(1)), false
	if text(2) != "1" {
		v.SkipsReplicated, err = v.isReplica(ctx, q)
	}
	return err
}

func (v *Server) identitySQL() string {
	if v.MariaDB {
		return "CONCAT_WS(' ', @@server_id, @@hostname, @@port, @@datadir)"
	}
	return "@@server_uuid"
}

// requireSame fails if q is connected to another server, where positions validated on this one may mean something else.
func (v *Server) requireSame(ctx context.Context, q *Session) error {
	identity, err := q.QueryValue(ctx, "SELECT "+v.identitySQL())
	if err == nil && identity != v.identity {
		err = fmt.Errorf("connections to %s reach different servers (%s, then %s); if it is a load balancer, list the servers in OUTBOXD_SOURCE_URL instead", q.addr, v.identity, identity)
	}
	return err
}

// isReplica reports whether the server is a replica.
func (v *Server) isReplica(ctx context.Context, q *Session) (bool, error) {
	query := "SHOW REPLICA STATUS"
	if v.MariaDB { // which wants one more right for that
		query = "SELECT 1 FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_RUNNING' AND VARIABLE_VALUE > 0"
	}
	r, err := q.Query(ctx, query)
	if ErrorCode(err) == 1064 { // MySQL before 8.0.22
		r, err = q.Query(ctx, "SHOW SLAVE STATUS")
	}
	if err != nil {
		return false, v.privilegeError(fmt.Errorf("ask whether the server is a replica: %w", err), v.monitorPrivilege())
	}
	return r.RowNumber() > 0, nil
}

// RequireLogging refuses a server that writes only what its log leaves out.
func (v *Server) RequireLogging() error {
	if !v.readOnly || !v.SkipsReplicated {
		return nil
	}
	return fault.Config(fault.CodeServerSetting, "name the primary in OUTBOXD_SOURCE_URL; or turn on "+v.LogUpdatesVariable()+" in this server's configuration, and restart it", nil,
		"the server is a replica, and what it applies is not in its log (%s is off)", v.LogUpdatesVariable())
}

func (v *Server) LogUpdatesVariable() string {
	if v.MariaDB {
		return "log_slave_updates"
	}
	return "log_replica_updates"
}

// queryCollations reads which character set each collation number stands for.
func (v *Server) queryCollations(ctx context.Context, q *Session) (map[uint64]string, error) {
	r, err := q.Query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY WHERE ID IS NOT NULL")
	if err != nil { // MySQL, and MariaDB before 10.10, have the numbers elsewhere
		r, err = q.Query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATIONS WHERE ID IS NOT NULL")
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
