package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// periodBounds are the ages at which the partitions of the periods begin. The last one has no end. Each is at least
// a day from any of periodAges, because the server's date may differ from that in UTC.
var periodBounds = [...]time.Duration{40 * day, 20 * day, 8 * day, day}

// emptyBounds are those of older partitions that no row uses, so that purge has several to drop.
var emptyBounds = [...]time.Duration{330 * day, 320 * day, 310 * day, 300 * day}

// importedAge is the age of the rows of a partition that is attached with its rows.
const importedAge = 50 * day

func (w world) insertedColumns() string {
	columns := "id, aggregate_type, aggregate_id, event_type, payload, n, published_at"
	if w.created != noTime {
		columns += ", created_at"
	}
	return columns
}

// timeSQL returns an expression for a time in the past. A column without a zone receives the server's local time.
func (w world) timeSQL(age time.Duration) string {
	if w.database == postgres {
		return fmt.Sprintf("now() - interval '%.0f hours'", age.Hours())
	}
	return fmt.Sprintf("now(6) - INTERVAL %.0f HOUR", age.Hours())
}

func (h *history) date(age time.Duration) string {
	return h.began.UTC().Add(-age).Format("'2006-01-02'")
}

func (w world) columnsSQL() string {
	id := "bigint NOT NULL"
	var created string
	if w.database == postgres {
		switch w.ids {
		case serialIDs, cachedIDs:
			id = "bigserial"
		case uuidIDs:
			id = "uuid NOT NULL"
		}
		created = map[timeStyle]string{zonedTime: "timestamptz NOT NULL DEFAULT now()", zonelessTime: "timestamp NOT NULL DEFAULT now()"}[w.created]
	} else {
		switch w.ids {
		case serialIDs:
			id += " AUTO_INCREMENT"
		case uuidIDs:
			id = "char(36) NOT NULL"
		}
		created = map[timeStyle]string{zonedTime: "timestamp(6) NOT NULL DEFAULT now(6)", zonelessTime: "datetime(6) NOT NULL DEFAULT now(6)"}[w.created]
	}
	columns := "id " + id + ", aggregate_type varchar(99) NOT NULL, aggregate_id varchar(99) NOT NULL, event_type varchar(99) NOT NULL, payload " + w.payloadType + " NOT NULL, n int NOT NULL, attempts int NOT NULL DEFAULT 0, published_at timestamp NULL"
	if created != "" {
		columns += ", created_at " + created
	}
	if w.partitioned && w.partitionKey() != "id" {
		return columns + ", PRIMARY KEY (id, created_at)"
	}
	return columns + ", PRIMARY KEY (id)"
}

func (c *connector) createTable() {
	w := c.world
	statement := fmt.Sprintf("CREATE TABLE %s (%s)", c.table, w.columnsSQL())
	switch {
	case !w.partitioned:
	case w.database == postgres:
		statement += " PARTITION BY RANGE (created_at)"
	default:
		bounds := []string{"5", "10", "20", "60"}
		if w.partitionKey() == "created_at" {
			bounds = nil
			for _, age := range slices.Concat(emptyBounds[:], periodBounds[:]) {
				bounds = append(bounds, c.date(age))
			}
		}
		var partitions []string
		for i, bound := range append(bounds, "MAXVALUE") {
			partitions = append(partitions, fmt.Sprintf("PARTITION p%d VALUES LESS THAN (%s)", i, bound))
		}
		statement += fmt.Sprintf(" PARTITION BY RANGE COLUMNS (%s) (%s)", w.partitionKey(), strings.Join(partitions, ", "))
	}
	c.ddl(statement)
	if w.tenants {
		c.ddl(fmt.Sprintf("CREATE TABLE %s (%s)", c.secondTenant(), w.columnsSQL()))
	}
	if w.ids == cachedIDs {
		c.ddl(fmt.Sprintf("ALTER SEQUENCE %s_id_seq CACHE %d", c.table, idBlock))
	}
	if w.partitioned && w.database == postgres {
		for i, age := range emptyBounds {
			c.ddl(fmt.Sprintf("CREATE TABLE %s_empty%d PARTITION OF %[1]s FOR VALUES FROM (%[3]s) TO (%s)", c.table, i, c.date(age+10*day), c.date(age)))
		}
	}
	c.addPartition()
}

func (c *connector) ddl(statements ...string) {
	c.app.endTransactions()
	for _, statement := range statements {
		c.detail("%s", statement)
	}
	c.app.writers[0].exec(statements...)
}

// addPartition creates the Postgres partition of the current period.
func (c *connector) addPartition() {
	if !c.world.partitioned || c.world.database != postgres {
		return
	}
	period, end := c.app.period, "MAXVALUE"
	if period < present {
		end = c.date(periodBounds[period+1])
	}
	name := fmt.Sprint(c.table, "_p", period)
	bounds := fmt.Sprintf("FOR VALUES FROM (%s) TO (%s)", c.date(periodBounds[period]), end)
	if c.world.attaches {
		c.ddl(fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", name, c.table), fmt.Sprintf("ALTER TABLE %s ATTACH PARTITION %s %s", c.table, name, bounds))
	} else {
		c.ddl(fmt.Sprintf("CREATE TABLE %s PARTITION OF %s %s", name, c.table, bounds))
	}
}

func (c *connector) truncate(r *rand.Rand) {
	c.app.endTransactions()
	c.audit()
	statement := "TRUNCATE " + c.table
	if c.world.database == postgres && chance(r, 80) {
		statement += " RESTART IDENTITY"
	}
	c.ddl(statement)
	c.note("%s", statement)
	for _, e := range c.events {
		if e.inTable && e.table == c.table {
			e.inTable, e.deletedByApp = false, true
		}
	}
	if c.world.ids == cachedIDs {
		for _, s := range []*session{c.app.writers[0], c.app.writers[1], c.app.slow, c.app.prober} {
			if s != nil {
				s.exec("DISCARD SEQUENCES")
			}
		}
	}
}

func (c *connector) alter(r *rand.Rand) {
	c.unusual = true
	name := fmt.Sprint("extra_", c.label, c.step)
	rewrite := "ALTER TABLE " + c.table + " FORCE"
	if c.world.database == postgres {
		rewrite = pick(r, "VACUUM FULL "+c.table, "VACUUM FREEZE "+c.table,
			fmt.Sprintf("ALTER TABLE %s ALTER attempts TYPE bigint USING attempts + 1", c.table))
	}
	statement := pick(r, rewrite,
		fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s int", c.table, name),
		fmt.Sprintf("CREATE INDEX %s ON %s (aggregate_id)", name, c.table))
	c.ddl(statement)
	c.note("%s", statement)
	for _, e := range c.events {
		e.rewritten = e.rewritten || statement == rewrite
	}
}

// swap replaces the table with a copy, as gh-ost does. The copy may have rows that the table never had.
func (c *connector) swap(r *rand.Rand) {
	if c.world.tenants || (c.world.partitioned && c.world.database == postgres) { // the copy of a tenant is a new tenant
		return
	}
	c.app.endTransactions()
	if c.running() && chance(r, 70) {
		c.await() // unread rows would stop a connector whose binlog has no column names
	}
	if c.env["OUTBOXD_MARK_DELIVERED"] != "" || c.env["OUTBOXD_PURGE_AFTER"] != "" {
		c.stop() // unlike gh-ost, this copy would miss outboxd's concurrent updates and deletes
	}
	c.audit()
	c.unusual, c.tampered = true, true
	shadow, old := c.table+"_new", c.table+"_old"
	if c.world.database == postgres {
		c.ddl(fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", shadow, c.table))
	} else {
		c.ddl(fmt.Sprintf("CREATE TABLE %s LIKE %s", shadow, c.table))
		c.continueIDs(shadow)
	}
	c.ddl(fmt.Sprintf("INSERT INTO %s SELECT * FROM %s", shadow, c.table))
	var extra []*event
	if chance(r, 50) {
		extra = c.insertBypassing(shadow, periodAges[c.app.period])
	}
	if c.world.database == postgres {
		c.ddl(fmt.Sprintf("ALTER TABLE %s RENAME TO %s; ALTER TABLE %s RENAME TO %[1]s; ALTER SEQUENCE IF EXISTS %[1]s_id_seq OWNED BY %[1]s.id", c.table, old, shadow))
		c.stop() // it would take five seconds to notice that the publication lacks the new table
		c.logBecameUnusable()
	} else {
		c.ddl(fmt.Sprintf("RENAME TABLE %s TO %s, %s TO %[1]s", c.table, old, shadow))
	}
	c.ddl("DROP TABLE " + old)
	c.committed(extra)
	c.note("a copy replaces the table, with %d extra rows %s", len(extra), summarize(extra))
	for _, e := range c.events {
		e.rewritten = true
	}
	c.swapped, c.swapUnexamined = true, true
}

// continueIDs makes a MySQL table assign ids that the outbox has not used.
func (c *connector) continueIDs(table string) {
	if c.world.ids == serialIDs {
		c.ddl(fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", table, c.highestID()+1))
	}
}

func (c *connector) highestID() (highest int) {
	for _, e := range c.events {
		var id int
		if _, err := fmt.Sscan(e.id, &id); err == nil {
			highest = max(highest, id)
		}
	}
	return highest
}

// insertBypassing inserts rows into another table, from which they will enter the outbox without entering the log.
func (c *connector) insertBypassing(table string, age time.Duration) (events []*event) {
	if c.instance != nil {
		c.checkAlarms(c.instance) // these rows must not justify an earlier one
	}
	c.unusual, c.tampered, c.inDoubt = true, true, true
	for range 3 {
		c.app.transactions++
		e := c.newEvent(fmt.Sprint("import", len(c.history.events)))
		e.bypassed = true
		if c.world.created != noTime {
			e.age = age
		}
		c.insert(c.app.writers[0], table, e)
		events = append(events, e)
	}
	return events
}

// bypassLog adds rows that the log does not show as inserts into the outbox.
func (c *connector) bypassLog(r *rand.Rand) {
	byTime := c.world.partitioned && c.world.partitionKey() == "created_at"
	switch {
	case byTime && c.world.database == postgres:
		c.attachWithRows()
	case byTime && chance(r, 50):
		c.exchangePartition()
	case c.world.database != postgres && chance(r, 50):
		c.insertByTrigger()
	case c.world.database != postgres:
		c.insertUnlogged()
	}
}

// insertUnlogged inserts rows in a session that writes no binlog, as a restore does.
func (c *connector) insertUnlogged() {
	searchable := c.searchable()
	s := c.app.writers[0]
	s.exec("SET sql_log_bin = 0")
	events := c.insertBypassing(c.table, periodAges[c.app.period])
	s.exec("SET sql_log_bin = 1")
	for _, e := range events {
		e.traceless, e.missedBy = true, c.destination
		if c.leftOutUnknown() && slices.ContainsFunc(c.events, func(e *event) bool { return e.leftOut }) {
			e.exclude("the first start")
			c.excuse(amongLeftOut, e)
		}
	}
	c.committed(events)
	c.note("a session without a binlog inserts %s", summarize(events))
	if searchable {
		c.requireAlarm(events)
	}
}

func (c *connector) attachWithRows() {
	age := importedAge + time.Duration(c.step)*10*day
	name := fmt.Sprint(c.table, "_import", c.step)
	c.ddl(fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", name, c.table))
	events := c.insertBypassing(name, age)
	c.ddl(fmt.Sprintf("ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%s) TO (%s)", c.table, name, c.date(age+3*day), c.date(age-3*day)))
	c.committed(events)
	c.note("a partition is attached with %s", summarize(events))
}

// exchangePartition fills the MySQL partition before those of the periods.
func (c *connector) exchangePartition() {
	partitions := c.app.writers[0].column(
		"SELECT partition_name FROM information_schema.partitions WHERE table_schema = database() AND table_name = '" + c.table + "'")
	partition := fmt.Sprint("p", len(emptyBounds))
	filled := slices.ContainsFunc(c.events, func(e *event) bool { return e.age == importedAge })
	if filled || !slices.Contains(partitions, partition) {
		return
	}
	name := c.table + "_import"
	c.ddl(fmt.Sprintf("CREATE TABLE %s LIKE %s", name, c.table), "ALTER TABLE "+name+" REMOVE PARTITIONING")
	c.continueIDs(name)
	events := c.insertBypassing(name, importedAge)
	c.ddl(fmt.Sprintf("ALTER TABLE %s EXCHANGE PARTITION %s WITH TABLE %s", c.table, partition, name))
	c.committed(events)
	c.continueIDs(c.table)
	c.note("a partition is exchanged for one with %s", summarize(events))
}

// insertByTrigger inserts into another table, whose trigger writes the outbox, in a session that logs statements.
func (c *connector) insertByTrigger() {
	s, orders, columns := c.app.writers[0], c.table+"_orders", c.world.insertedColumns()
	values := "NEW." + strings.ReplaceAll(columns, ", ", ", NEW.")
	if c.world.ids == serialIDs {
		values = strings.Replace(values, "NEW.id", "NULL", 1)
	}
	c.ddl("DROP TABLE IF EXISTS "+orders, fmt.Sprintf("CREATE TABLE %s (%s)", orders, c.world.columnsSQL()),
		fmt.Sprintf("CREATE TRIGGER %s AFTER INSERT ON %[1]s FOR EACH ROW INSERT INTO %s (%s) VALUES (%s)", orders, c.table, columns, values))
	s.exec("SET binlog_format = STATEMENT")
	events := c.insertBypassing(orders, periodAges[c.app.period])
	s.exec("SET binlog_format = ROW")
	for _, e := range events {
		// A row that is already purged keeps the id of its order. The audit reports it.
		for _, id := range s.column(fmt.Sprintf("SELECT id FROM %s WHERE n = %d", c.table, e.n)) {
			e.id = id
		}
	}
	c.committed(events)
	c.note("a trigger inserts %s in a session that logs statements", summarize(events))
}
