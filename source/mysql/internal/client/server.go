package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Server describes a server's identity and configuration.
type Server struct {
	account         string // user@host of the session
	MariaDB         bool
	version         string
	UUID            string   // MySQL only
	ID              string   // server_id
	Identity        string   // distinguishes servers behind the same address
	ReadOnly        bool     // read_only or innodb_read_only
	SkipsReplicated bool     // it is a replica that does not log replicated changes
	GTIDMode        bool     // gtid_mode is ON, or the server is MariaDB
	gtidModeName    string   // MySQL's gtid_mode
	RowMetadata     string   // binlog_row_metadata
	RowImage        string   // binlog_row_image
	Provider        Provider // the hosted service, such as Aurora, if any
	Cluster         Cluster
	FoldsNames      bool              // lower_case_table_names
	Collations      map[uint64]string // the character set of each collation ID

	logsUpdates    bool  // log_slave_updates
	collationCount int64 // of information_schema.COLLATIONS; see queryDetails
	maxConnections int64 // max_user_connections; 0 means unlimited
}

// CheckServer updates the client's Server and verifies that outboxd can stream from it.
func (q *Session) CheckServer(ctx context.Context) error {
	if err := q.refresh(ctx); err != nil {
		return err
	}
	v := &q.client.Server
	if v.HasID(q.client.serverID) {
		const fix = "Set OUTBOXD_MYSQL_SERVER_ID to a number that no server or replica uses."
		return fault.Config(fault.CodeServerID, fix, nil, "the server's server_id, %s, is the same as outboxd's", v.ID)
	}
	if err := v.requireConnections(); err != nil {
		return err
	}
	return v.RequireLogging()
}

// HasID reports whether id is the server's server_id.
func (v *Server) HasID(id uint32) bool { return v.ID == strconv.FormatUint(uint64(id), 10) }

// refresh updates the client's Server from this session.
func (q *Session) refresh(ctx context.Context) error {
	server, err := q.queryServer(ctx)
	if err != nil {
		return err
	}
	q.client.Server = server
	q.client.spares.limited.Store(server.maxConnections > 0 && server.maxConnections < minConnectionsForSpares)
	return nil
}

// selectSettings has the variables that every supported server has. Its last columns are roleColumns, the identity, and
// on MySQL gtid_mode.
const selectSettings = "SELECT @@version, @@log_bin, @@binlog_format, @@binlog_row_image, @@lower_case_table_names, CURRENT_USER(), @@server_id, @@basedir, @@global.innodb_read_only, @@max_user_connections, (SELECT COUNT(*) FROM information_schema.COLLATIONS), " +
	roleColumns + " /*!50700 , " + mysqlIdentity + ", @@gtid_mode */ /*M! , " + mariaDBIdentity + " */"

// optionalVariables are those that only some servers have, so that selecting them could fail.
var optionalVariables = append([]string{"aurora_version", "azure_server_name", "binlog_storage_engine", "binlog_row_metadata"}, clusterVariables...)

// queryServer reads the server's settings and fails if outboxd cannot use it.
func (q *Session) queryServer(ctx context.Context) (Server, error) {
	r, err := q.Query(ctx, selectSettings)
	if err != nil {
		return Server{}, fmt.Errorf("query the server's settings: %w", err)
	}
	v := Server{
		version:    r.Text(0, 0),
		MariaDB:    strings.Contains(r.Text(0, 0), "MariaDB"),
		RowImage:   r.Text(0, 3),
		FoldsNames: r.Text(0, 4) != "0",
		account:    r.Text(0, 5),
		ID:         r.Text(0, 6),

		maxConnections: r.Int(0, 9),
		collationCount: r.Int(0, 10),
	}
	binlogOn := r.Text(0, 1) == "1"
	format := r.Text(0, 2)
	basedir := r.Text(0, 7)
	innoDBReadOnly := isReadOnly(r.Text(0, 8))

	optional, err := q.showGlobal(ctx, "VARIABLES", optionalVariables...)
	if err != nil {
		return v, err
	}
	v.RowMetadata = optional["binlog_row_metadata"]
	v.Provider = detectProvider(v.version, basedir, optional)
	if err := v.requireSupported(); err != nil {
		return v, err
	}
	v.Cluster, err = q.clusterOf(ctx, optional)
	if err != nil {
		return v, err
	}

	if !binlogOn {
		if v.Provider == ProviderAurora && innoDBReadOnly {
			return v, auroraReaderError(q.Addr)
		}
		return v, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, "the binary log is off (log_bin)", v.enableBinlogFix())
	}
	// Since MariaDB 12.3, InnoDB can store the binlog. Its events then have no file and offset, which positions,
	// snapshots and scans need. The variable is empty by default.
	if engine := optional["binlog_storage_engine"]; engine != "" {
		return v, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
			fmt.Sprintf("binlog_storage_engine is %q, but outboxd can read only the traditional binlog files", engine),
			fault.Do("Remove binlog_storage_engine from the server's configuration and restart it, or read from a replica that does not set it."),
			fault.Run("If this connector has run before, then run:", "outboxd recover"))
	}
	if format != "ROW" {
		return v, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, fmt.Sprintf(`binlog_format is %q, but outboxd needs "ROW"`, format),
			fault.Detail("Applications must reconnect after it is changed."),
			v.SetVariable("binlog_format", "ROW"))
	}
	alreadyWarned := v.RowImage == q.client.Server.RowImage // q.client.Server is the previous result
	if !v.LogsFullRows() && !alreadyWarned {
		q.client.log.Warn("binlog_row_image is not FULL: columns that an INSERT does not name may be missing from the binlog",
			zap.String("binlog_row_image", v.RowImage), zap.Stringer("fix", v.SetVariable("binlog_row_image", "FULL")))
	}

	err = v.queryDetails(ctx, q, r)
	return v, err
}

// queryDetails fills in the remaining fields for a server that is usable. settings is the result of selectSettings.
func (v *Server) queryDetails(ctx context.Context, q *Session, settings Result) (err error) {
	const roleColumn, gtidModeColumn = 11, 15
	if err := v.setRole(ctx, q, settings, roleColumn); err != nil {
		return err
	}

	if v.MariaDB {
		v.GTIDMode = true
	} else {
		v.gtidModeName = settings.Text(0, gtidModeColumn)
		v.UUID = v.Identity
		v.GTIDMode = v.gtidModeName == "ON"
	}

	// The collations change only with the server's version, or when its configuration adds some. The map is never
	// modified, so it can be shared.
	if known := &q.client.Server; known.Identity == v.Identity && known.version == v.version && known.collationCount == v.collationCount {
		v.Collations = known.Collations
		return nil
	}
	v.Collations, err = v.queryCollations(ctx, q)
	return err
}

// LogsFullRows reports whether inserted rows are logged with all their columns. FULL_NODUP affects only updates.
func (v *Server) LogsFullRows() bool { return v.RowImage == "FULL" || v.RowImage == "FULL_NODUP" }

// BinlogName returns a table's name as the binlog spells it.
func (v *Server) BinlogName(t sqltext.TableName) sqltext.TableName { return t.Fold(v.FoldsNames) }

// Identify updates the server's identity and replication role from q, as far as RequireLogging needs it. It also returns
// the server's time.
func (v *Server) Identify(ctx context.Context, q *Session) (now time.Time, _ error) {
	r, err := q.Query(ctx, "SELECT "+clockColumn+", "+roleColumns+", "+v.identitySQL())
	if err != nil {
		return now, fmt.Errorf("query the server's identity: %w", err)
	}
	now = time.UnixMicro(r.Int(0, 0))
	if v.ReadOnly = r.ReadOnly(1); !v.ReadOnly { // whether it is a replica takes another statement, and does not matter
		v.Identity = r.Text(0, 4)
		return now, nil
	}
	return now, v.setRole(ctx, q, r, 1)
}

const (
	clockColumn     = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"
	roleColumns     = ReadOnlyColumns + ", @@global.log_slave_updates"
	mysqlIdentity   = "@@server_uuid"
	mariaDBIdentity = "CONCAT_WS(' ', @@server_id, @@hostname, @@port, @@datadir)"
)

// setRole sets the identity and the role from a result that has roleColumns and then the identity, beginning at a column.
func (v *Server) setRole(ctx context.Context, q *Session, r Result, column int) (err error) {
	v.ReadOnly = r.ReadOnly(column)
	v.logsUpdates = r.Text(0, column+2) == "1"
	v.Identity = r.Text(0, column+3)

	switch {
	case v.logsUpdates:
		v.SkipsReplicated = false
	case v.Cluster.GaleraUUID != "" && !v.MariaDB:
		// A Galera node on MySQL needs log_slave_updates to log the other nodes' writes. MariaDB logs them anyway.
		v.SkipsReplicated = true
	default:
		v.SkipsReplicated, err = v.isReplica(ctx, q)
	}
	return err
}

func (v *Server) identitySQL() string {
	if v.MariaDB {
		return mariaDBIdentity
	}
	return mysqlIdentity
}

// RequireSame fails if q is connected to another server, where positions validated on this one may mean something else.
func (v *Server) RequireSame(ctx context.Context, q *Session) error {
	identity, err := q.QueryIdentity(ctx)
	if err != nil {
		return err
	}
	return v.requireIdentity(q.Addr, identity)
}

func (v *Server) requireIdentity(addr, identity string) error {
	if identity != v.Identity {
		return fmt.Errorf("connections to %s reach different servers (%s, then %s); if it is a load balancer, list the servers in OUTBOXD_SOURCE_URL instead", addr, v.Identity, identity)
	}
	return nil
}

// QueryIdentity returns the Server.Identity of the server that q has reached.
func (q *Session) QueryIdentity(ctx context.Context) (string, error) {
	return q.QueryValue(ctx, "SELECT "+q.client.Server.identitySQL())
}

func (v *Server) isReplica(ctx context.Context, q *Session) (bool, error) {
	if v.MariaDB { // SHOW REPLICA STATUS would need another privilege
		r, err := q.Query(ctx, "SELECT 1 FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_RUNNING' AND VARIABLE_VALUE > 0")
		if err != nil {
			return false, fmt.Errorf("query the replica status: %w", err)
		}
		return r.RowNumber() > 0, nil
	}
	channels, err := q.mysqlChannels(ctx)
	return len(channels) > 0, v.privilegeError(err, v.monitorPrivilege())
}

// queryCollations returns the character set of each collation ID.
func (v *Server) queryCollations(ctx context.Context, q *Session) (map[uint64]string, error) {
	var r Result
	var err error
	if v.MariaDB {
		r, err = q.Query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY WHERE ID IS NOT NULL")
	}
	if !v.MariaDB || ErrorCode(err) == mysql.ER_BAD_FIELD_ERROR { // MySQL, and MariaDB before 10.10, have the IDs here
		r, err = q.Query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATIONS WHERE ID IS NOT NULL")
	}
	if err != nil {
		return nil, fmt.Errorf("read the collations: %w", err)
	}
	charsets := make(map[uint64]string, r.RowNumber())
	for i := range r.RowNumber() {
		charsets[uint64(r.Int(i, 0))] = r.Text(i, 1)
	}
	return charsets, nil
}

// SourceTable describes a table in the same way as the binlog's table map event would.
func (v *Server) SourceTable(t sqltext.TableName, columns []binlog.ColumnDefinition) *source.Table {
	table := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, c := range columns {
		table.Columns = append(table.Columns, c.SourceColumn(v.MariaDB))
	}
	return table
}

// requireSupported refuses a server that is too old. MariaDB 10.5 is the first with binlog_row_metadata,
// the BINLOG MONITOR privilege, and prepared XA transactions in the binlog.
func (v *Server) requireSupported() error {
	var major, minor int
	n, _ := fmt.Sscanf(v.version, "%d.%d", &major, &minor)
	if n < 2 { // a vendor's own format
		return nil
	}
	switch {
	case v.MariaDB && (major < 10 || (major == 10 && minor < 5)):
		return fault.Config(fault.CodeServerSetting, "Upgrade the server to MariaDB 10.11 or later.", nil,
			"the server is MariaDB %d.%d, but outboxd needs MariaDB 10.5 or later, and is tested with 10.11 or later", major, minor)
	case v.Provider == ProviderAurora && major < 8:
		return fault.Config(fault.CodeServerSetting, "Upgrade the cluster to Aurora MySQL version 3 or later.", nil,
			"the server is compatible with MySQL %s, but outboxd needs MySQL 8.0 or later", v.version)
	case !v.MariaDB && major < 8:
		return fault.Config(fault.CodeServerSetting, "Upgrade the server to MySQL 8.0 or later.", nil,
			"the server is MySQL %s, but outboxd needs MySQL 8.0 or later", v.version)
	}
	return nil
}

// requireConnections refuses a per-user connection limit that one instance alone would exceed.
func (v *Server) requireConnections() error {
	need := int64(2) // for the lease and the dump
	if v.MariaDB || v.RowMetadata != "FULL" {
		need++ // to validate the position or look up columns
	}
	if limit := v.maxConnections; limit > 0 && limit < need {
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, fmt.Sprintf("max_user_connections is %d for this user", limit),
			fault.Detail("outboxd needs at least %d, and more for snapshots and standbys.", need),
			fault.SQL("", v.ConnectionLimit().Raise))
	}
	return nil
}

// ConnectionLimit returns the user's max_user_connections.
func (v *Server) ConnectionLimit() database.ConnectionLimit {
	l := database.ConnectionLimit{
		Allowed:     int(v.maxConnections),
		ForSnapshot: 4,
		ForMarking:  3,
		Raise:       fmt.Sprintf("ALTER USER %s WITH MAX_USER_CONNECTIONS 20", v.QuotedAccount()),
	}
	if v.MariaDB {
		l.ForSnapshot = 3
	}
	return l
}

// RequireLogging fails for a read-only replica that does not log replicated changes, and so has no events.
func (v *Server) RequireLogging() error {
	if !v.ReadOnly || !v.SkipsReplicated {
		return nil
	}
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
		fmt.Sprintf("the server is a replica and does not log replicated changes (%s is off)", v.LogUpdatesVariable()),
		v.LogUpdatesFix())
}

// LogUpdatesVariable returns the name of the variable that makes a replica log replicated changes.
func (v *Server) LogUpdatesVariable() string {
	if v.MariaDB {
		return "log_slave_updates"
	}
	return "log_replica_updates"
}

// QuotedAccount returns the session's account in GRANT syntax.
func (v *Server) QuotedAccount() string {
	user := v.account
	host := "%"
	if i := strings.LastIndexByte(v.account, '@'); i >= 0 {
		user = v.account[:i]
		host = v.account[i+1:]
	}
	quote := func(s string) string {
		if strings.Contains(s, `\`) { // in a string its meaning depends on sql_mode
			return sqltext.QuoteName(s)
		}
		return "'" + strings.ReplaceAll(s, "'", "''") + "'"
	}
	return quote(user) + "@" + quote(host)
}

// replicaPrivilege is the privilege for reading the binlog.
const replicaPrivilege = "REPLICATION SLAVE"

// monitorPrivilege returns the privilege for querying the binlog's files and status.
func (v *Server) monitorPrivilege() string {
	if v.MariaDB {
		return "BINLOG MONITOR"
	}
	return "REPLICATION CLIENT"
}

// privilegeError returns a fault that names global privileges if err says that access was denied, and otherwise err.
func (v *Server) privilegeError(err error, privileges ...string) error {
	switch ErrorCode(err) {
	case mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR, mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR:
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, ServerCause(err), fmt.Sprintf("the user lacks the %s privilege", strings.Join(privileges, " privilege and the ")),
			fault.SQL("", fmt.Sprintf("GRANT %s ON *.* TO %s", strings.Join(privileges, ", "), v.QuotedAccount())))
	}
	return err
}

// SelectDeniedError reports a missing SELECT privilege. err may be nil, and more completes the headline.
func (v *Server) SelectDeniedError(t sqltext.TableName, err error, more string) error {
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, ServerCause(err), fmt.Sprintf("the user has no SELECT privilege on %s%s", t, more),
		fault.SQL("", fmt.Sprintf("GRANT SELECT ON %s TO %s", t, v.QuotedAccount())))
}

// Cluster describes a server's membership in a Galera cluster or a multi-primary Group Replication group. Every node of
// those accepts writes and has its own GET_LOCK, so a lock on one node is not enough for the lease.
type Cluster struct {
	MultiPrimary bool
	GaleraUUID   string // wsrep_cluster_state_uuid; "" outside Galera
	Size         int    // number of Galera nodes
	SharedGTIDs  bool   // MariaDB Galera: replicated transactions have a separate GTID domain
	LocalDomain  string // gtid_domain_id
}

// ErrNotReady means that a Galera node is cut off from its cluster. It is retried until the node rejoins.
var ErrNotReady = errors.New("the Galera node is not receiving the cluster's transactions (wsrep_ready is OFF)")

var clusterVariables = []string{
	"wsrep_on", "wsrep_provider", "wsrep_gtid_mode", "wsrep_gtid_domain_id", "gtid_domain_id",
	"group_replication_single_primary_mode",
}

// Cluster queries the server's cluster membership. It returns ErrNotReady for a node that is cut off.
func (q *Session) Cluster(ctx context.Context) (Cluster, error) {
	variables, err := q.showGlobal(ctx, "VARIABLES", clusterVariables...)
	if err != nil {
		return Cluster{}, err
	}
	return q.clusterOf(ctx, variables)
}

// clusterOf is Cluster for a caller that has the values of clusterVariables.
func (q *Session) clusterOf(ctx context.Context, variables map[string]string) (Cluster, error) {
	if !isGalera(variables) {
		return Cluster{MultiPrimary: variables["group_replication_single_primary_mode"] == "OFF"}, nil
	}

	status, err := q.showGlobal(ctx, "STATUS", "wsrep_ready", "wsrep_cluster_state_uuid", "wsrep_cluster_size")
	if err == nil && status["wsrep_ready"] != "ON" {
		err = ErrNotReady
	}
	// err is returned below, together with whatever is known. A missing status reads as "", and the size as 0.
	size, _ := strconv.Atoi(status["wsrep_cluster_size"])
	localDomain := variables["gtid_domain_id"]
	return Cluster{
		MultiPrimary: true,
		GaleraUUID:   status["wsrep_cluster_state_uuid"],
		Size:         size,
		SharedGTIDs:  variables["wsrep_gtid_mode"] == "ON" && variables["wsrep_gtid_domain_id"] != localDomain,
		LocalDomain:  localDomain,
	}, err
}

func isGalera(variables map[string]string) bool {
	provider := variables["wsrep_provider"]
	return provider != "" && !strings.EqualFold(provider, "none") && variables["wsrep_on"] != "OFF"
}

// showGlobal returns those of the named VARIABLES or STATUS values that the server has.
func (q *Session) showGlobal(ctx context.Context, kind string, names ...string) (map[string]string, error) {
	statement := fmt.Sprintf("SHOW GLOBAL %s WHERE Variable_name IN ('%s')", kind, strings.Join(names, "', '"))
	values, err := q.Show(ctx, statement)
	if err != nil {
		return nil, fmt.Errorf("query the server's %s: %w", strings.ToLower(kind), err)
	}
	return values, nil
}

// SelectWithin returns the beginning of a SELECT that the server ends after limit.
func (v *Server) SelectWithin(limit time.Duration) string {
	if v.MariaDB {
		return fmt.Sprintf("SET STATEMENT max_statement_time = %g FOR SELECT ", limit.Truncate(time.Millisecond).Seconds())
	}
	return fmt.Sprintf("SELECT /*+ MAX_EXECUTION_TIME(%d) */ ", limit.Milliseconds())
}
