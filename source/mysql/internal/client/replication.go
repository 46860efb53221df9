package client

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Replication says whether a server receives some tables from another server. The zero value means that it does not,
// or that the user may not find out.
//
// A member of a Galera cluster or of a group gets the zero value too. It receives the other members' transactions
// without a channel, and shares its own with them.
type Replication struct {
	Running bool // a channel receives and applies changes
	Stopped bool // there is a channel, but none does. A promoted server often keeps a stopped one.

	mariaDB  bool
	serverID string
	sources  []string // channel.source of each running channel
	logged   string   // MariaDB: gtid_binlog_pos
}

// RunningChannels returns a text that changes when a channel starts or stops, and on MySQL when it gets another source.
func (r Replication) RunningChannels() string { return strings.Join(r.sources, ",") }

// channel is a server's connection to one source.
type channel struct {
	running bool
	source  string            // its server_id. MariaDB shows only how many sources there are.
	filters map[string]string // by the names in filterVariables
}

var filterVariables = []string{
	"replicate_do_db", "replicate_ignore_db",
	"replicate_do_table", "replicate_ignore_table", "replicate_wild_do_table", "replicate_wild_ignore_table",
}

// Replication queries how the server receives tables. It needs only the privileges of a stream, and one statement on a
// server that has never been a replica.
func (q *Session) Replication(ctx context.Context, tables []sqltext.TableName) (Replication, error) {
	r := Replication{mariaDB: q.Server().MariaDB || q.greetsAsMariaDB()}
	list := q.mysqlChannels
	if r.mariaDB {
		list = q.mariaDBChannels
	}
	channels, err := list(ctx)
	if fault.As(err) != nil {
		return Replication{}, nil //nolint:nilerr // a missing privilege, or a proxy that does not know the statement
	}
	if err != nil || len(channels) == 0 {
		return Replication{}, err
	}

	variables, err := q.showGlobal(ctx, "VARIABLES",
		slices.Concat(clusterVariables, filterVariables, []string{"server_id", "gtid_binlog_pos", "group_replication_group_name"})...)
	if err != nil {
		return Replication{}, err
	}
	if isGalera(variables) || variables["group_replication_group_name"] != "" {
		return Replication{}, nil
	}
	r.serverID, r.logged = variables["server_id"], variables["gtid_binlog_pos"]
	for _, c := range channels {
		if r.mariaDB {
			c.filters = variables
		}
		switch {
		case len(tables) > 0 && !slices.ContainsFunc(tables, c.carries):
		case c.running:
			r.Running = true
			r.sources = append(r.sources, c.source)
		default:
			r.Stopped = true
		}
	}
	r.Stopped = r.Stopped && !r.Running
	return r, nil
}

// OmitsReplicated reports whether the server is receiving tables from another one without logging their rows. It costs
// a server that logs them no statement.
func (q *Session) OmitsReplicated(ctx context.Context, tables []sqltext.TableName) (bool, error) {
	switch v := q.Server(); {
	case v.logsUpdates:
		return false, nil
	case v.Cluster.GaleraUUID != "": // Replication says nothing about it
		return v.SkipsReplicated, nil
	}
	r, err := q.Replication(ctx, tables)
	return r.Running, err
}

// MayOmitReplicated is OmitsReplicated for a table that the server may also have received earlier.
func (q *Session) MayOmitReplicated(ctx context.Context, t sqltext.TableName) (bool, error) {
	if v := q.Server(); v.logsUpdates || v.Cluster.GaleraUUID != "" {
		return !v.logsUpdates, nil
	}
	r, err := q.Replication(ctx, []sqltext.TableName{t})
	return r.Running || r.Stopped, err
}

func (q *Session) mysqlChannels(ctx context.Context) ([]channel, error) {
	rows, err := q.showReplication(ctx, "SHOW REPLICA STATUS", "SHOW SLAVE STATUS")
	if err != nil {
		return nil, fmt.Errorf("query the replica status: %w", err)
	}
	var channels []channel
	for _, row := range rows {
		running := row["replica_io_running"] == "Yes" && row["replica_sql_running"] == "Yes"
		channels = append(channels, channel{running: running, source: row["source_server_id"], filters: row})
	}
	return channels, nil
}

var formerTerms = strings.NewReplacer("slave", "replica", "master", "source")

// showReplication runs a statement, or its form for MySQL before 8.0.22. It returns each row by today's names of the
// columns, in lower case.
func (q *Session) showReplication(ctx context.Context, statement, former string) ([]map[string]string, error) {
	r, err := q.Query(ctx, statement)
	if ErrorCode(err) == mysql.ER_PARSE_ERROR {
		r, err = q.Query(ctx, former)
	}
	if err != nil {
		return nil, err
	}
	rows := make([]map[string]string, r.RowNumber())
	for i := range rows {
		rows[i] = map[string]string{}
		for column, field := range r.Fields {
			rows[i][formerTerms.Replace(strings.ToLower(string(field.Name)))] = r.Text(i, column)
		}
	}
	return rows, nil
}

// mariaDBChannels returns one channel for all of the server's, because SHOW REPLICA STATUS would need another privilege.
// The signs of a channel outlast RESET REPLICA ALL, so every promoted server seems to have a stopped one.
func (q *Session) mariaDBChannels(ctx context.Context) ([]channel, error) {
	status, err := q.Show(ctx, "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME IN ('SLAVE_RUNNING', 'SLAVES_RUNNING', 'SLAVE_HEARTBEAT_PERIOD') UNION ALL SELECT 'applied', @@global.gtid_slave_pos")
	if err != nil {
		return nil, fmt.Errorf("query the replica status: %w", err)
	}
	// Only the unnamed channel shows its heartbeat period, and whether both of its threads run. Of the named ones, the
	// server shows only how many apply changes.
	period, _ := strconv.ParseFloat(status["slave_heartbeat_period"], 64)
	applying, _ := strconv.Atoi(status["slaves_running"])
	switch {
	case status["slave_running"] == "ON", applying > 0 && period == 0:
		return []channel{{running: true, source: strconv.Itoa(applying)}}, nil
	case period > 0, status["applied"] != "":
		return []channel{{}}, nil
	}
	return nil, nil
}

// carries reports whether a table's rows pass the channel's filters.
func (c channel) carries(t sqltext.TableName) bool {
	lists := func(filter, name string) bool {
		return slices.ContainsFunc(strings.Split(c.filters[filter], ","), func(entry string) bool {
			if strings.Contains(filter, "wild") {
				return matchesLike(entry, name)
			}
			return strings.EqualFold(entry, name)
		})
	}
	table := t.Schema + "." + t.Name
	switch {
	case c.filters["replicate_do_db"] != "" && !lists("replicate_do_db", t.Schema):
		return false
	case c.filters["replicate_do_db"] == "" && lists("replicate_ignore_db", t.Schema):
		return false
	case lists("replicate_do_table", table):
		return true
	case lists("replicate_ignore_table", table):
		return false
	case lists("replicate_wild_do_table", table):
		return true
	case lists("replicate_wild_ignore_table", table):
		return false
	}
	return c.filters["replicate_do_table"] == "" && c.filters["replicate_wild_do_table"] == ""
}

// likeToRegexp converts a pattern of LIKE that regexp.QuoteMeta has quoted, and so has doubled its backslashes.
var likeToRegexp = strings.NewReplacer(`\\_`, "_", `\\%`, "%", "_", ".", "%", ".*")

func matchesLike(pattern, name string) bool {
	matches, _ := regexp.MatchString("(?i)^"+likeToRegexp.Replace(regexp.QuoteMeta(pattern))+"$", name)
	return matches
}

// Direction says whether what is written on a running replica reaches its source.
type Direction int

// The results of Session.Direction.
const (
	UnknownDirection Direction = iota // the server has replicas, which may lead back to its source
	OneWay                            // it has no replica
	BothWays                          // each of its sources is also its replica
)

// dumpMark is the name of a lock that every dump of outboxd takes on MariaDB, given the id of its session.
const dumpMark = "CONCAT('outboxd/reader/', %s)"

// Direction examines the replicas of a server for which r.Running is set. outboxd's own dumps do not count.
func (q *Session) Direction(ctx context.Context, r Replication) (Direction, error) {
	if r.mariaDB { // listing the replicas would need another privilege. The dump of a release has only the dump lock.
		others, err := q.Query(ctx, "SELECT CAST(VARIABLE_VALUE AS SIGNED) - (SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = IS_USED_LOCK(?) OR IS_USED_LOCK("+
			fmt.Sprintf(dumpMark, "ID")+") IS NOT NULL) FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_CONNECTED'", q.client.dumpLock)
		if err != nil {
			return UnknownDirection, fmt.Errorf("count the server's replicas: %w", err)
		}
		if others.RowNumber() == 1 && others.Int(0, 0) <= 0 {
			return OneWay, nil
		}
		return UnknownDirection, nil
	}

	rows, err := q.showReplication(ctx, "SHOW REPLICAS", "SHOW SLAVE HOSTS")
	if fault.As(err) != nil {
		return UnknownDirection, nil //nolint:nilerr // as in Replication
	}
	if err != nil {
		return UnknownDirection, fmt.Errorf("list the server's replicas: %w", err)
	}
	replicas := map[string]bool{}
	for _, row := range rows {
		if row["host"] != replicaHost {
			replicas[row["server_id"]] = true
		}
	}
	switch {
	case len(replicas) == 0:
		return OneWay, nil
	case slices.ContainsFunc(r.sources, func(id string) bool { return !replicas[id] }):
		return UnknownDirection, nil
	}
	return BothWays, nil
}
