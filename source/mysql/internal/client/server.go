package client

import (
	"context"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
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
}

// queryServer reads the server's settings and fails if outboxd cannot use it.
func (q *Session) queryServer(ctx context.Context) (Server, error) {
	r, err := q.Query(ctx, "SELECT @@version, @@log_bin, @@binlog_format, @@binlog_row_image, @@lower_case_table_names, CURRENT_USER(), @@server_id, @@basedir, @@global.innodb_read_only")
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
	}
	binlogOn := r.Text(0, 1) == "1"
	format := r.Text(0, 2)
	basedir := r.Text(0, 7)
	innoDBReadOnly := isReadOnly(r.Text(0, 8))

	// Only some servers have these variables.
	optional, err := q.showGlobal(ctx, "VARIABLES", "aurora_version", "azure_server_name", "binlog_storage_engine")
	if err != nil {
		return v, err
	}
	v.Provider = detectProvider(v.version, basedir, optional)
	if err := v.requireSupported(); err != nil {
		return v, err
	}
	v.Cluster, err = q.Cluster(ctx)
	if err != nil {
		return v, err
	}

	if !binlogOn {
		if v.Provider == ProviderAurora && innoDBReadOnly {
			return v, auroraReaderError(q.Addr)
		}
		return v, fault.Config(fault.CodeServerSetting, v.enableBinlogFix(), nil, "the binary log is off (log_bin)")
	}
	// Since MariaDB 12.3, InnoDB can store the binlog. Its events then have no file and offset, which positions,
	// snapshots and scans need. The variable is empty by default.
	if engine := optional["binlog_storage_engine"]; engine != "" {
		const fix = "Remove binlog_storage_engine from the server's configuration and restart it, or read from a replica that does not set it. If this connector has run before, then run `outboxd recover`."
		return v, fault.Config(fault.CodeServerSetting, fix, nil,
			"binlog_storage_engine is %q, but outboxd can read only the traditional binlog files", engine)
	}
	if format != "ROW" {
		return v, fault.Config(fault.CodeServerSetting, v.SetVariable("binlog_format", "ROW"), nil,
			"binlog_format is %q, but outboxd needs \"ROW\"; applications must reconnect after it is changed", format)
	}
	alreadyWarned := v.RowImage == q.client.Server.RowImage // q.client.Server is the previous result
	if !v.LogsFullRows() && !alreadyWarned {
		q.client.log.Warn("binlog_row_image is not FULL: columns that an INSERT does not name may be missing from the binlog",
			zap.String("binlog_row_image", v.RowImage), zap.String("fix", v.SetVariable("binlog_row_image", "FULL")))
	}

	err = v.queryDetails(ctx, q)
	return v, err
}

// queryDetails fills in the remaining fields for a server that is usable.
func (v *Server) queryDetails(ctx context.Context, q *Session) (err error) {
	v.RowMetadata, err = q.QueryValue(ctx, "SELECT @@binlog_row_metadata")
	if err != nil && ErrorCode(err) != mysql.ER_UNKNOWN_SYSTEM_VARIABLE { // not every server has the variable
		return fmt.Errorf("query the server's settings: %w", err)
	}
	if err := v.Identify(ctx, q); err != nil {
		return err
	}

	if v.MariaDB {
		v.GTIDMode = true
	} else {
		v.gtidModeName, err = q.QueryValue(ctx, "SELECT @@gtid_mode")
		if err != nil {
			return fmt.Errorf("query the server's settings: %w", err)
		}
		v.UUID = v.Identity
		v.GTIDMode = v.gtidModeName == "ON"
	}

	v.Collations, err = v.queryCollations(ctx, q)
	return err
}

// LogsFullRows reports whether inserted rows are logged with all their columns. FULL_NODUP affects only updates.
func (v *Server) LogsFullRows() bool { return v.RowImage == "FULL" || v.RowImage == "FULL_NODUP" }

// BinlogName returns a table's name as the binlog spells it.
func (v *Server) BinlogName(t sqltext.TableName) sqltext.TableName { return t.Fold(v.FoldsNames) }

// Identify updates the server's identity and replication role from q.
func (v *Server) Identify(ctx context.Context, q *Session) error {
	r, err := q.Query(ctx,
		"SELECT "+v.identitySQL()+", @@global.read_only, @@global.log_slave_updates, @@global.innodb_read_only")
	if err != nil {
		return fmt.Errorf("query the server's identity: %w", err)
	}
	v.Identity = r.Text(0, 0)
	v.ReadOnly = isReadOnly(r.Text(0, 1)) || isReadOnly(r.Text(0, 3))

	logsReplicated := r.Text(0, 2) == "1"
	switch {
	case logsReplicated:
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
		return "CONCAT_WS(' ', @@server_id, @@hostname, @@port, @@datadir)"
	}
	return "@@server_uuid"
}

// RequireSame fails if q is connected to another server, where positions validated on this one may mean something else.
func (v *Server) RequireSame(ctx context.Context, q *Session) error {
	identity, err := q.QueryIdentity(ctx)
	if err != nil {
		return err
	}
	if identity != v.Identity {
		return fmt.Errorf("connections to %s reach different servers (%s, then %s); if it is a load balancer, list the servers in OUTBOXD_SOURCE_URL instead", q.Addr, v.Identity, identity)
	}
	return nil
}

func (v *Server) isReplica(ctx context.Context, q *Session) (bool, error) {
	query := "SHOW REPLICA STATUS"
	if v.MariaDB { // SHOW REPLICA STATUS would need another privilege
		query = "SELECT 1 FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_RUNNING' AND VARIABLE_VALUE > 0"
	}
	r, err := q.Query(ctx, query)
	if ErrorCode(err) == mysql.ER_PARSE_ERROR { // MySQL before 8.0.22
		r, err = q.Query(ctx, "SHOW SLAVE STATUS")
	}
	if err != nil {
		return false, v.privilegeError(fmt.Errorf("query the replica status: %w", err), v.monitorPrivilege())
	}
	return r.RowNumber() > 0, nil
}

// queryCollations returns the character set of each collation ID.
func (v *Server) queryCollations(ctx context.Context, q *Session) (map[uint64]string, error) {
	r, err := q.Query(ctx, "SELECT ID, CHARACTER_SET_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY WHERE ID IS NOT NULL")
	if ErrorCode(err) == mysql.ER_BAD_FIELD_ERROR { // MySQL, and MariaDB before 10.10, have the IDs in another table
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

// refresh updates the client's Server from this session.
func (q *Session) refresh(ctx context.Context) error {
	server, err := q.queryServer(ctx)
	if err != nil {
		return err
	}
	q.client.Server = server
	return nil
}

// QueryIdentity returns the Server.Identity of the server that q has reached.
func (q *Session) QueryIdentity(ctx context.Context) (string, error) {
	return q.QueryValue(ctx, "SELECT "+q.client.Server.identitySQL())
}
