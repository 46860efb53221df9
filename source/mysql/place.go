package mysql

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// examine checks what the server must offer before anything is made or read.
// It changes nothing.
func (s *Source) examine(ctx context.Context, q *Session) error {
	if err := s.examineServer(ctx, q); err != nil {
		return err
	}
	if err := s.examineTables(ctx, q); err != nil {
		return err
	}
	return s.CheckReplication(ctx)
}

func (s *Source) examineServer(ctx context.Context, q *Session) error {
	v, err := s.ask(ctx, q)
	if err != nil {
		return err
	}
	s.server = v
	if v.ID == strconv.FormatUint(uint64(s.cfg.ServerID), 10) {
		return fault.Config(fault.CodeServerID, "set OUTBOXD_MYSQL_SERVER_ID to a number that no server of the replication has", nil, "the server itself has our server id, %s", v.ID)
	}
	if err := v.requireConnections(ctx, q); err != nil {
		return err
	}
	return v.RequireLogging()
}

// requireConnections refuses a per-user connection limit that one instance alone would exceed.
func (v *Server) requireConnections(ctx context.Context, q *Session) error {
	text, err := q.QueryValue(ctx, "SELECT @@max_user_connections")
	if err != nil {
		return fmt.Errorf("query the user's connection limit: %w", err)
	}
	need := 2 // the lease and the binlog
	if v.MariaDB || v.RowMetadata != "FULL" {
		need++ // to validate the position or look up columns
	}
	if limit, _ := strconv.Atoi(text); limit > 0 && limit < need {
		return fault.Config(fault.CodeServerSetting, fmt.Sprintf("ALTER USER %s WITH MAX_USER_CONNECTIONS 20", v.quotedAccount()), nil,
			"max_user_connections is %d for this user; outboxd needs at least %d, and more for snapshots and standbys", limit, need)
	}
	return nil
}

func (s *Source) examineTables(ctx context.Context, q *Session) error {
	for _, t := range s.cfg.Tables {
		if err := s.examineTable(ctx, q, t); err != nil {
			return err
		}
	}
	return nil
}

func (s *Source) examineTable(ctx context.Context, q *Session, t TableName) error {
	_, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t))
	switch code := ErrorCode(err); {
	case code == 1146 || code == 1049:
		return s.tableMissing(t, err)
	case code == 1142 || code == 1044:
		return fault.Config(fault.CodeGrantMissing, fmt.Sprintf("GRANT SELECT ON %s TO %s", t, s.server.quotedAccount()), ServerCause(err), "the account may not read %s, or its name is mistyped in OUTBOXD_TABLES or OUTBOXD_SOURCE_URL", t)
	case err != nil:
		return fmt.Errorf("look at table %s: %w", t, err)
	}
	kind, err := q.QueryValue(ctx, "SELECT TABLE_TYPE FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Name)
	if err != nil {
		return fmt.Errorf("look at table %s: %w", t, err)
	}
	if strings.HasSuffix(kind, "VIEW") {
		return fault.Config(fault.CodeTableUnusable, "Find the view's base table, "+FixUseNewName(s.cfg.Name), nil, "%s is a view: the log knows the table behind it alone", t)
	}
	if kind == "SYSTEM VERSIONED" {
		return fault.Config(fault.CodeTableUnusable, fmt.Sprintf("ALTER TABLE %s DROP SYSTEM VERSIONING", t), nil, "%s is system-versioned: the log tells each update of it as an insert too. Check OUTBOXD_TABLES first: dropping versioning deletes the table's history", t)
	}
	if s.cfg.Validate == nil {
		return nil
	}
	definitions, err := describe(ctx, q, t)
	if err != nil {
		return err
	}
	table := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, d := range definitions {
		table.Columns = append(table.Columns, source.Column{Name: d.name, Type: d.columnType, Kind: d.kind(), NotNull: d.notNull})
	}
	if err := s.cfg.Validate(table); fault.As(err) != nil {
		return err // it says already what to do
	} else if err != nil {
		return fault.Config(fault.CodeTableUnusable, "see the OUTBOXD_COLUMN_… variables", err, "the columns of %s don't fit", t)
	}
	return nil
}

// quotedAccount is the account as GRANT takes it.
func (v *Server) quotedAccount() string {
	user, host := v.account, "%"
	if i := strings.LastIndexByte(v.account, '@'); i >= 0 {
		user, host = v.account[:i], v.account[i+1:]
	}
	q := func(s string) string {
		if strings.Contains(s, `\`) { // in a string its meaning depends on sql_mode
			return QuoteName(s)
		}
		return "'" + strings.ReplaceAll(s, "'", "''") + "'"
	}
	return q(user) + "@" + q(host)
}

// ServerCause is the server's own error below a fault that says the same in general.
func ServerCause(err error) error {
	if f := fault.As(err); f != nil && f.Err != nil {
		return f.Err
	}
	return err
}

func (d ColumnDefinition) kind() source.Kind {
	switch d.dataType {
	case "json":
		return source.JSON
	case "tinyint", "smallint", "mediumint", "int", "bigint", "float", "double", "decimal", "year":
		return source.Number
	case "date", "time", "datetime", "timestamp":
		return source.Time
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "bit", "geometry", "vector":
		return source.Bytes
	}
	return source.Text
}

// CheckReplication judges the right by its effect: it registers as a replica and leaves.
func (s *Source) CheckReplication(ctx context.Context) error {
	q, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := q.Register(s.cfg.ServerID, s.endpoint.user); err != nil {
		return s.server.privilegeError(err, "REPLICATION SLAVE")
	}
	end, err := s.BinlogStatus(ctx, q)
	if err != nil {
		return s.server.privilegeError(err, s.server.monitorPrivilege())
	}
	return s.mustBeLogged(end)
}

// mustBeLogged refuses tables that the server's filters keep out of the log.
func (s *Source) mustBeLogged(end BinlogStatus) error {
	for _, t := range s.cfg.Tables {
		if end.doDB != "" && !listsDatabase(end.doDB, t.Schema) || listsDatabase(end.ignoreDB, t.Schema) {
			return fault.Config(fault.CodeServerSetting, "take the database into binlog_do_db, or out of binlog_ignore_db, in the server's configuration", nil,
				"the server does not log the database of %s (binlog_do_db %q, binlog_ignore_db %q)", t, end.doDB, end.ignoreDB)
		}
	}
	return nil
}

func listsDatabase(databases, name string) bool {
	for d := range strings.SplitSeq(databases, ",") {
		if d != "" && strings.EqualFold(strings.TrimSpace(d), name) {
			return true
		}
	}
	return false
}

func (v *Server) monitorPrivilege() string {
	if v.MariaDB {
		return "BINLOG MONITOR"
	}
	return "REPLICATION CLIENT"
}

func (v *Server) privilegeError(err error, privilege string) error {
	if code := ErrorCode(err); code == 1227 || code == 1045 || code == 1142 {
		return fault.Config(fault.CodeGrantMissing, fmt.Sprintf("GRANT %s ON *.* TO %s", privilege, v.quotedAccount()), ServerCause(err), "the account lacks %s", privilege)
	}
	return err
}

// BinlogStatus is the end of the server's log.
type BinlogStatus struct {
	file           string
	Offset         uint64
	GTIDs          string
	doDB, ignoreDB string // databases that are logged, and that are not (binlog_do_db, binlog_ignore_db)
}

func (s *Source) BinlogStatus(ctx context.Context, q *Session) (BinlogStatus, error) {
	r, err := q.Query(ctx, "SHOW BINARY LOG STATUS")
	if ErrorCode(err) == 1064 { // MariaDB, and MySQL before 8.4
		r, err = q.Query(ctx, "SHOW MASTER STATUS")
	}
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("ask for the log's end: %w", err)
	}
	if r.RowNumber() == 0 {
		return BinlogStatus{}, fmt.Errorf("ask for the log's end: the server tells none")
	}
	file, err := r.GetString(0, 0)
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("ask for the log's end: %w", err)
	}
	pos, err := r.GetUint(0, 1)
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("ask for the log's end: %w", err)
	}
	variable := "@@global.gtid_executed"
	if s.server.MariaDB {
		variable = "@@global.gtid_binlog_pos"
	}
	gtids, err := q.QueryValue(ctx, "SELECT "+variable)
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("ask for the server's GTIDs: %w", err)
	}
	only, _ := r.GetString(0, 2)
	never, _ := r.GetString(0, 3)
	return BinlogStatus{file, pos, strings.ReplaceAll(gtids, "\n", ""), only, never}, nil
}

// Begin implements source.Source. MySQL keeps nothing for us, so a place that
// is lost leaves no trace, and resume can never find one.
func (s *Source) Begin(ctx context.Context, first source.First) (source.Position, error) {
	if first.Mode == source.StartResume {
		return "", nothingToResumeError()
	}
	s.dropView()
	q, err := s.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if s.server, err = s.ask(ctx, q); err != nil {
		return "", err
	}
	if first.Mode == source.StartSnapshot {
		return s.beginSnapshot(ctx, q)
	}
	at, err := s.Current(ctx, q)
	if err != nil {
		return "", err
	}
	if first.Mode == source.StartAuto {
		if err := s.mustBeEmpty(ctx, q, " LOCK IN SHARE MODE"); err != nil {
			return "", err
		}
	}
	return at.Encode(), nil
}

func nothingToResumeError() error {
	return fault.Position(fault.CodePositionLost, FixCheckName+"if this is a first start, set OUTBOXD_START to auto, now or snapshot; if not, find out who removed the checkpoint, put it back (`outboxd checkpoint copy`), or compare the table with Kafka: OUTBOXD_START=now goes on from here and leaves out what was committed since", nil,
		"OUTBOXD_START is resume, but there is no checkpoint")
}

// Current is the place at the end of the log. GTIDs are read before file and
// position: the log is written before a commit counts as executed, so the set may lag
// behind the file, and starting from it repeats at most what is not yet visible.
func (s *Source) Current(ctx context.Context, q *Session) (Position, error) {
	p, err := s.Template(q)
	if err != nil {
		return p, err
	}
	end, err := s.BinlogStatus(ctx, q)
	if err != nil {
		return p, err
	}
	p.File, p.Offset = end.file, end.Offset
	if !p.MariaDB && !p.ByGTID {
		return p, nil
	}
	p.GTIDs = end.GTIDs
	if p.MariaDB { // the place's GTIDs are those of the file's place, not of another moment
		if p.GTIDs, err = s.GTIDsAt(ctx, q, p); err != nil {
			return p, err
		}
	}
	set, err := p.GTIDSet()
	if err != nil {
		return p, fmt.Errorf("read the server's GTIDs: %w", err)
	}
	p.GTIDs = set.String()
	return p, nil
}

// Template is a place of this server that says nothing yet but how it is told.
func (s *Source) Template(q *Session) (Position, error) {
	p := Position{MariaDB: s.server.MariaDB, ByGTID: s.server.GTIDMode, tables: s.Encode(), galera: s.galeraNode(q)}
	switch s.cfg.Place {
	case PlaceGTID:
		if !s.server.GTIDMode {
			return p, fault.Config(fault.CodeServerSetting, "turn gtid_mode ON, or set OUTBOXD_MYSQL_POSITION to file", nil, "OUTBOXD_MYSQL_POSITION is gtid and the server's gtid_mode is not ON")
		}
	case PlaceFile:
		p.ByGTID = false
	}
	if !p.MariaDB && !p.ByGTID {
		p.ServerUUID = s.server.UUID
	}
	return p, nil
}

// mustBeEmpty looks for rows. A start does so with a locking read: a row that is in the log
// already and not yet visible holds its lock until it is.
func (s *Source) mustBeEmpty(ctx context.Context, q *Session, locking string) error {
	for _, t := range s.cfg.Tables {
		r, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 1%s", t, locking))
		if err != nil {
			return fmt.Errorf("look for rows in %s (an open transaction may hold this up): %w", t, err)
		}
		if r.RowNumber() > 0 {
			return fault.Config(fault.CodeStartChoice, FixCheckName+"on a first start, OUTBOXD_START=snapshot publishes the rows that are there and then what is committed; OUTBOXD_START=now publishes what is committed from now on and leaves them",
				nil, "table %s holds rows already, and this is the first start", t)
		}
	}
	return nil
}
