package recovery

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// tableKind is the id and the creation time of an outbox table.
type tableKind string

const (
	serialTable    tableKind = "serial"
	pooledTable    tableKind = "pooled"    // each host reserves blocks of ids
	snowflakeTable tableKind = "Snowflake" // every second host's clock is 30 ms slow
	uuid7Table     tableKind = "UUIDv7"    // the application also sets created_at
	uuidNowTable   tableKind = "UUID-now"
	debeziumTable  tableKind = "Debezium" // a random UUID, and no creation time
)

const (
	day            = 24 * time.Hour
	shopHosts      = 4
	shopAggregates = 6
	pastOrigin     = "past"
)

// shop is an application on several hosts. Each transaction locks an aggregate and gives its event the aggregate's next
// version. It imitates a table with history by backdating created_at and, except on MySQL, the commit times.
type shop struct {
	*e2e.Fixture
	kind   tableKind
	began  time.Time
	age    time.Duration // of the events that are written now
	ticks  atomic.Int64  // the ids' clock, which advances by 10 ms for each event
	blocks atomic.Int64
	pooled [shopHosts]int64 // each host's last id

	wallTime      time.Time // if not zero, the creation time of the events that are written now
	deletesAtOnce bool
	committing    sync.Mutex // one session at a time can use a replication origin
}

// partitionBounds are the ages at which the partitions p0, p1 and p2 end. p3 has all later rows.
var partitionBounds = []time.Duration{20 * day, 8 * day, 3 * day}

// newShop replaces the outbox. The connector recovers by itself.
func newShop(t *testing.T, service string, kind tableKind, partitioned bool) *shop {
	t.Helper()
	harness.Exclusive(t, service)
	s := &shop{Fixture: e2e.NewRecoveringFixture(t, e2e.On(service)).WithTopics().AllowPurge(), kind: kind, began: time.Now()}
	s.Exec("DROP TABLE outbox")
	statements := s.createOutbox(partitioned)
	if s.IsPostgres() {
		s.Exec("SET ROLE cdc; " + strings.Join(statements, "; ") + "; RESET ROLE")
		s.Exec("SELECT pg_replication_origin_create($1) WHERE pg_replication_origin_oid($1) IS NULL", pastOrigin)
	} else {
		s.Exec(statements[0])
	}
	s.Exec("CREATE TABLE aggregates (id int PRIMARY KEY, version int NOT NULL)")
	for i := range shopAggregates {
		s.Exec(fmt.Sprintf("INSERT INTO aggregates VALUES (%d, 0)", i))
	}
	return s
}

func (s *shop) createOutbox(partitioned bool) (statements []string) {
	serial, uuid, created := "bigint AUTO_INCREMENT", "char(36)", "datetime(6) NOT NULL DEFAULT now(6)"
	if s.IsPostgres() {
		serial, uuid, created = "bigserial", "uuid", "timestamptz NOT NULL DEFAULT now()"
	}
	if s.kind == uuid7Table {
		created, _, _ = strings.Cut(created, " DEFAULT")
	}
	id := map[tableKind]string{serialTable: serial, pooledTable: "bigint", snowflakeTable: "bigint"}[s.kind]
	if id == "" {
		id = uuid
	}
	columns := "id " + id + " NOT NULL, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload json"
	if s.kind != debeziumTable {
		columns += ", created_at " + created
	}
	if !partitioned {
		return []string{"CREATE TABLE outbox (" + columns + ", PRIMARY KEY (id))"}
	}
	create := "CREATE TABLE outbox (" + columns + ", PRIMARY KEY (id, created_at)) PARTITION BY RANGE "
	var ofMySQL []string
	from := "MINVALUE"
	for i := range len(partitionBounds) + 1 {
		to := "MAXVALUE"
		if i < len(partitionBounds) {
			to = s.began.UTC().Add(-partitionBounds[i]).Format("'2006-01-02 15:04:05'")
		}
		statements = append(statements, fmt.Sprintf("CREATE TABLE p%d PARTITION OF outbox FOR VALUES FROM (%s) TO (%s)", i, from, to))
		ofMySQL = append(ofMySQL, fmt.Sprintf("PARTITION p%d VALUES LESS THAN (%s)", i, to))
		from = to
	}
	if s.IsPostgres() {
		return append([]string{create + "(created_at)"}, statements...)
	}
	return []string{create + "COLUMNS (created_at) (" + strings.Join(ofMySQL, ", ") + ")"}
}

// nextID returns an SQL expression for a host's next id.
func (s *shop) nextID(host int) string {
	const blockSize = 50
	tick := s.ticks.Add(1)
	millis := s.began.Add(-s.age).UnixMilli() + 10*tick
	switch s.kind {
	case serialTable:
		return "DEFAULT"
	case pooledTable:
		if s.pooled[host]%blockSize == 0 {
			s.pooled[host] = (s.blocks.Add(1) - 1) * blockSize
		}
		s.pooled[host]++
		return strconv.FormatInt(s.pooled[host], 10)
	case snowflakeTable:
		millis -= 30 * int64(host%2)
		return strconv.FormatInt(millis<<22|int64(host)<<12|tick%4096, 10)
	case uuid7Table:
		return fmt.Sprintf("'%08x-%04x-7%03x-8%03x-%012x'", millis>>16, millis&0xffff, rand.IntN(1<<12), rand.IntN(1<<12), rand.Int64N(1<<48))
	}
	return fmt.Sprintf("'%08x-%04x-4%03x-8%03x-%012x'", rand.Uint32(), rand.IntN(1<<16), rand.IntN(1<<12), rand.IntN(1<<12), rand.Int64N(1<<48))
}

// createdAt returns the expression that the table's default, or for UUIDv7 the application, stands for.
func (s *shop) createdAt() string {
	switch {
	case !s.wallTime.IsZero():
		return s.wallTime.Format("'2006-01-02 15:04:05'")
	case !s.IsPostgres():
		return fmt.Sprintf("now(6) - INTERVAL %.0f HOUR", s.age.Hours())
	case s.kind == uuid7Table:
		return fmt.Sprintf("clock_timestamp() - interval '%.0f hours'", s.age.Hours())
	}
	return fmt.Sprintf("now() - interval '%.0f hours'", s.age.Hours())
}

// shopTx is a transaction of one host. It keeps its first error.
type shopTx struct {
	*shop
	host int
	conn *sql.Conn
	err  error
}

func (s *shop) begin(host int) *shopTx {
	tx := &shopTx{shop: s, host: host}
	tx.conn, tx.err = s.DB.SQL().Conn(s.T.Context())
	tx.do("BEGIN")
	return tx
}

func (tx *shopTx) do(statements ...string) {
	for _, statement := range statements {
		if tx.err == nil {
			_, tx.err = tx.conn.ExecContext(tx.T.Context(), statement)
		}
	}
}

// insert locks an aggregate and inserts its next event.
func (tx *shopTx) insert(aggregate int) *shopTx {
	var version int
	tx.do(fmt.Sprintf("UPDATE aggregates SET version = version + 1 WHERE id = %d", aggregate))
	if tx.err == nil {
		tx.err = tx.conn.QueryRowContext(tx.T.Context(), fmt.Sprintf("SELECT version FROM aggregates WHERE id = %d", aggregate)).Scan(&version)
	}
	id := tx.nextID(tx.host)
	columns := "id, aggregatetype, aggregateid, type, payload"
	values := fmt.Sprintf(`%s, '%s', '%d', 'aged %.0f', '{"version": %d}'`, id, tx.Types[0], aggregate, tx.age.Hours()/24, version)
	if tx.kind != debeziumTable {
		columns += ", created_at"
		values += ", " + tx.createdAt()
	}
	tx.do("INSERT INTO outbox (" + columns + ") VALUES (" + values + ")")
	if tx.deletesAtOnce && tx.kind == serialTable {
		id = map[bool]string{true: "lastval()", false: "last_insert_id()"}[tx.IsPostgres()]
	}
	if tx.deletesAtOnce {
		tx.do("DELETE FROM outbox WHERE id = " + id)
	}
	return tx
}

func (tx *shopTx) commit() error {
	switch {
	case tx.age == 0, strings.HasPrefix(tx.Service, "mysql"):
		tx.do("COMMIT")
	case tx.IsPostgres(): // a replication origin dictates the commit time
		tx.committing.Lock()
		defer tx.committing.Unlock()
		tx.do("SELECT pg_replication_origin_session_setup('"+pastOrigin+"')",
			fmt.Sprintf("SELECT pg_replication_origin_xact_setup('0/1', clock_timestamp() - interval '%.0f hours')", tx.age.Hours()),
			"COMMIT", "SELECT pg_replication_origin_session_reset()")
	default:
		tx.do(fmt.Sprintf("SET timestamp = %d", time.Now().Add(-tx.age).Unix()), "COMMIT", "SET timestamp = DEFAULT")
	}
	if tx.conn == nil {
		return tx.err
	}
	return errors.Join(tx.err, tx.conn.Close())
}

func (s *shop) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// overtake commits two events of an aggregate. The second one's transaction began first, on a host with a slow clock.
func (s *shop) overtake() {
	s.T.Helper()
	waiting := s.begin(1)
	s.must(s.begin(0).insert(0).commit())
	s.must(waiting.insert(0).commit())
}

// work lets all hosts compete for the aggregates.
func (s *shop) work() {
	s.T.Helper()
	const eventsPerHost = 10
	var hosts sync.WaitGroup
	var errs [shopHosts]error
	for host := range shopHosts {
		hosts.Go(func() {
			for i := 0; i < eventsPerHost && errs[host] == nil; i++ {
				errs[host] = s.begin(host).insert(rand.IntN(shopAggregates)).commit()
			}
		})
	}
	hosts.Wait()
	s.must(errors.Join(errs[:]...))
	s.overtake()
}

func (s *shop) waitDelivered() {
	s.T.Helper()
	n, err := strconv.Atoi(s.QueryString("SELECT sum(version) FROM aggregates"))
	s.must(err)
	s.Tail.WaitEvents(s.T, n)
}

// deliverHistory delivers a month of events, up to yesterday. Kafka keeps those of the last week.
func (s *shop) deliverHistory() {
	s.T.Helper()
	p := s.StartActive("OUTBOXD_START=" + harness.DatedNow) // on MariaDB, a new table with partitions looks used
	for _, days := range []int{30, 10, 5, 2, 1} {
		s.age = time.Duration(days) * day
		s.work()
		s.waitDelivered()
		if days == 10 {
			harness.DeleteRecords(s.T, s.Topics...)
		}
	}
	s.age = 0
	p.Stop(s.T)
}

// requireVersionsInOrder requires that each aggregate's records have consecutive versions, and end with its current one.
func (s *shop) requireVersionsInOrder() {
	s.T.Helper()
	last := map[string]int{}
	for _, r := range harness.Records(s.T, s.Topics...) {
		var payload struct{ Version int }
		s.must(json.Unmarshal(r.Value, &payload))
		if previous, seen := last[string(r.Key)]; seen && payload.Version != previous+1 {
			s.T.Errorf("aggregate %s: version %d follows %d", r.Key, payload.Version, previous)
		}
		last[string(r.Key)] = payload.Version
	}
	for i := range shopAggregates {
		want := s.QueryString(fmt.Sprintf("SELECT version FROM aggregates WHERE id = %d", i))
		if got := strconv.Itoa(last[strconv.Itoa(i)]); got != want {
			s.T.Errorf("aggregate %d ends with version %s, want %s", i, got, want)
		}
	}
}

// forecast returns what check prints about an automatic recovery, and whether it expects one to work.
func forecast(f *e2e.Fixture) (text string, works bool) {
	f.T.Helper()
	text = f.Reported("table.recovery")
	return text, strings.Contains(text, "nothing was found that would stop")
}
