package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// A history cannot wait for days, so it backdates created_at by the age of its current period.
var periodAges = [...]time.Duration{30 * day, 10 * day, 3 * day, 0}

const present = len(periodAges) - 1

// application writes the outbox tables.
type application struct {
	history      *history
	writers      [2]*session
	slow         *session // for the long transaction
	reader       *session // for the long read
	prober       *session
	period       int
	transactions int
	open         []*event // inserted by the long transaction
	reading      bool
}

func (a *application) connect() {
	a.writers = [2]*session{a.newSession(), a.newSession()}
	a.slow, a.reader, a.prober = nil, nil, nil
}

func (a *application) newSession() *session {
	s := a.history.server.connect(a.history)
	if w := a.history.world; w.database == postgres {
		s.exec("SET ROLE cdc; SET timezone = '" + postgresZones[w.zone] + "'") // so that outboxd's role owns the tables
	}
	return s
}

func (a *application) close() {
	for _, s := range []*session{a.writers[0], a.writers[1], a.slow, a.reader, a.prober} {
		if s != nil {
			_, _ = s.try("ROLLBACK")
			s.close()
		}
	}
}

// advanceTo moves the clock of created_at forward.
func (a *application) advanceTo(period int) {
	if period <= a.period || period > present {
		return
	}
	a.endTransactions()
	a.period = period
	a.history.note("new rows are now %.0f days old", periodAges[period].Hours()/24)
	for _, c := range a.history.connectors {
		c.addPartition()
		c.jobDue = c.world.habit == expires
	}
}

// commit commits a session's transaction, in the current period if the world has past commit times.
func (a *application) commit(s *session) {
	age := periodAges[a.period]
	switch w := a.history.world; {
	case !w.pastCommits || age == 0:
		s.exec("COMMIT")
	case w.database == postgres: // a replication origin dictates the commit time
		s.exec("SET ROLE NONE", "SELECT pg_replication_origin_session_setup('"+pastOrigin+"')",
			fmt.Sprintf("SELECT pg_replication_origin_xact_setup('0/1', clock_timestamp() - interval '%.0f hours')", age.Hours()),
			"COMMIT", "SELECT pg_replication_origin_session_reset()", "SET ROLE cdc")
	default:
		s.exec(fmt.Sprintf("SET timestamp = %d", time.Now().Add(-age).Unix()), "COMMIT", "SET timestamp = DEFAULT")
	}
}

func (a *application) commitLongTransaction() {
	if len(a.open) > 0 {
		a.commit(a.slow)
		a.history.note("the long transaction commits")
		a.open[0].owner.committed(a.open)
		a.open = nil
	}
}

// endTransactions releases the application's locks, which DDL would wait for.
func (a *application) endTransactions() {
	a.commitLongTransaction()
	if a.reading {
		a.reader.exec("COMMIT")
		a.history.note("the long read ends")
		a.reading = false
	}
}

// newEvent returns an event of the current transaction. A key always maps to the same topic.
func (c *connector) newEvent(key string) *event {
	e := &event{
		n: len(c.history.events), owner: c, table: c.table, key: c.label + "-" + key,
		aggregateType: c.kafka.types[int(key[len(key)-1])%c.world.topics], transaction: c.app.transactions, age: periodAges[c.app.period],
	}
	if c.world.created == noTime {
		e.age = 0
	}
	c.history.events = append(c.history.events, e)
	return e
}

// committed adds the events of a committed transaction to the model.
func (c *connector) committed(events []*event) {
	for _, e := range events {
		e.committed, e.inTable, e.lost = true, !e.deletedByApp, c.logUnusable
		id := e.id
		if e.table != c.table { // tenants may share ids
			id = e.table + "/" + id
		}
		c.idsReused = c.idsReused || c.kafka.ids[id]
		c.kafka.ids[id] = true
	}
	c.events = append(c.events, events...)
	if c.running() {
		c.applySkipPolicy()
	}
}

// insert inserts one row into table, which is the outbox or has its columns.
func (c *connector) insert(s *session, table string, e *event) {
	statement := c.insertSQL(s, table, e)
	if c.world.database == postgres {
		e.id = s.column(statement + " RETURNING id::text")[0]
		return
	}
	result, err := s.try(statement)
	c.must(err)
	if e.id == "" {
		id, err := result.LastInsertId()
		c.must(err)
		e.id = strconv.FormatInt(id, 10)
	}
}

func (c *connector) insertSQL(s *session, table string, events ...*event) string {
	var rows []string
	for _, e := range events {
		c.assignID(s, e)
		id, published := "DEFAULT", "NULL"
		if e.id != "" {
			id = "'" + e.id + "'"
		}
		if e.polled {
			published = "now()"
		}
		row := fmt.Sprintf(`%s, '%s', '%s', 'Changed', '%s', %d, %s`, id, e.aggregateType, e.key, e.payload(), e.n, published)
		if c.world.created != noTime {
			row += ", " + c.world.timeSQL(e.age)
		}
		rows = append(rows, "("+row+")")
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s", table, c.world.insertedColumns(), strings.Join(rows, ", "))
}

// payload returns the payload as it is inserted. A binary JSON type changes its spacing and the order of its members.
func (e *event) payload() string {
	padding := ""
	if e.oversized {
		padding = strings.Repeat("x", 2*smallLimit)
	}
	return fmt.Sprintf(`{"padding":"%s", "n": %d, "note": null}`, padding, e.n)
}

const idBlock = 50

// assignID sets the id unless the database assigns it.
func (c *connector) assignID(s *session, e *event) {
	switch c.world.ids {
	case uuidIDs:
		r := rand.New(rand.NewPCG(uint64(e.n), 4))
		e.id = fmt.Sprintf("%08x-%04x-4%03x-8%03x-%012x", r.Uint32(), r.IntN(1<<16), r.IntN(1<<12), r.IntN(1<<12), r.Int64N(1<<48))
	case skewedIDs: // events are 10 ms apart, and the second host's clock is 30 ms slow
		millis, host := 1<<38+10*int64(len(c.history.events)), int64(0)
		if s == c.app.writers[1] {
			millis, host = millis-30, 1
		}
		e.id = strconv.FormatInt(millis<<22|host<<21|int64(e.n)&(1<<21-1), 10)
	case pooledIDs:
		if s.nextID[c]%idBlock == 0 {
			s.nextID[c] = c.idBlocks * idBlock
			c.idBlocks++
		}
		s.nextID[c]++
		e.id = strconv.Itoa(s.nextID[c])
	}
}

// transact runs one transaction that inserts an event for each key.
func (c *connector) transact(r *rand.Rand, oversized bool, keys ...string) {
	s := pick(r, c.app.writers[:]...)
	c.app.transactions++
	s.exec("BEGIN")
	table, prefix := c.table, ""
	if c.world.tenants && !oversized && chance(r, 35) {
		table, prefix = c.secondTenant(), "second-" // no aggregate spans tenants
	}
	var events []*event
	for i, key := range keys {
		e := c.newEvent(prefix + key)
		e.table = table
		e.oversized = oversized && i == 0
		c.insert(s, table, e)
		events = append(events, e)
	}
	if !oversized && chance(r, 8) {
		s.exec("ROLLBACK")
		c.note("rolls back %s", summarize(events))
		return
	}
	action := "commits"
	if c.deletesAtOnce {
		action = "inserts and deletes"
		for _, e := range events {
			s.exec(fmt.Sprintf("DELETE FROM %s WHERE id = '%s'", e.table, e.id))
			e.deletedByApp = true
		}
	}
	c.app.commit(s)
	if oversized {
		action += " the oversized"
	}
	c.note("%s %s", action, summarize(events))
	c.committed(events)
}

func randomKey(r *rand.Rand) string { return pick(r, "k1", "k1", "k2", "k3") }

func (c *connector) write(r *rand.Rand) {
	c.deletesAtOnce = c.world.habit == deletes && chance(r, 60)
	for range 1 + r.IntN(4) {
		keys := []string{randomKey(r)}
		for len(keys) < 4 && chance(r, 30) {
			keys = append(keys, pick(r, keys[0], randomKey(r)))
		}
		c.transact(r, false, keys...)
	}
	if c.jobDue || (c.world.habit != keeps && chance(r, 30)) {
		c.tidy(r)
	}
}

// compete lets the transaction that began first get the aggregate second. It often does so during an outage.
func (c *connector) compete(r *rand.Rand) {
	if chance(r, 60) {
		c.stop()
	}
	c.unusual = true
	key := randomKey(r)
	first, second := c.app.writers[0], c.app.writers[1]
	if chance(r, 50) {
		first, second = second, first
	}
	second.exec("BEGIN")
	first.exec("BEGIN")
	var previous *event
	for _, s := range []*session{first, second} {
		c.app.transactions++
		e := c.newEvent(key)
		e.competedWith = previous
		c.insert(s, c.table, e)
		c.app.commit(s)
		c.note("a competing writer commits %s", summarize([]*event{e}))
		c.committed([]*event{e})
		previous = e
	}
}

func (c *connector) writeOversized(r *rand.Rand) {
	c.unusual = true
	key := randomKey(r)
	c.transact(r, true, key)
	c.transact(r, false, key)
	if c.running() && !c.paused && chance(r, 70) {
		c.await()
	}
}

// writeEarlierRows fills the table before the first start.
func (c *connector) writeEarlierRows(r *rand.Rand) {
	s := c.app.writers[0]
	for left := c.world.earlierRows; left > 0; {
		c.app.transactions++
		var events []*event
		if left > 100 {
			for range min(left, 2000) {
				events = append(events, c.newEvent(fmt.Sprint("bulk", len(c.history.events))))
			}
			s.exec(c.insertSQL(s, c.table, events...))
		} else {
			e := c.newEvent(randomKey(r))
			e.polled = c.world.start == startPoller && left > 2
			c.insert(s, c.table, e)
			events = append(events, e)
		}
		c.committed(events)
		left -= len(events)
	}
}

// longTransaction inserts a row that commits after later ones, or commits that row.
func (c *connector) longTransaction(*rand.Rand) {
	if len(c.app.open) > 0 {
		c.app.commitLongTransaction()
		return
	}
	if c.app.slow == nil {
		c.app.slow = c.app.newSession()
	}
	c.unusual = true
	c.app.transactions++
	c.app.slow.exec("BEGIN")
	e := c.newEvent("slow") // no other transaction writes this key, as if it were locked
	c.insert(c.app.slow, c.table, e)
	c.app.open = []*event{e}
	c.note("a long transaction inserts %s", summarize(c.app.open))
}

// longRead reads the table in a transaction that stays open, as a dump does.
func (c *connector) longRead(*rand.Rand) {
	if c.app.reader == nil {
		c.app.reader = c.app.newSession()
	}
	if !c.app.reading {
		c.app.reader.exec("BEGIN")
	}
	c.app.reading = true
	c.app.reader.column("SELECT count(*) FROM " + c.table)
	c.note("a long read begins")
}

// tidy updates or deletes the oldest rows, or all of them.
func (c *connector) tidy(r *rand.Rand) {
	if c.world.habit == expires {
		c.runJob()
		return
	}
	rows := filter(c.events, func(e *event) bool { return e.inTable })
	if c.world.habit == keeps || len(rows) == 0 {
		return
	}
	if chance(r, 60) {
		rows = rows[:1+r.IntN(len(rows))]
	}
	rows = slices.Clone(rows[max(0, len(rows)-100):])
	c.audit() // or a row that outboxd deleted wrongly would be put down to the application
	for _, e := range rows {
		if c.world.habit == updates {
			c.app.writers[0].exec(fmt.Sprintf("UPDATE %s SET attempts = attempts + 1 WHERE id = '%s'", e.table, e.id))
			e.rewritten, e.updated = true, true
		} else {
			c.app.writers[0].exec(fmt.Sprintf("DELETE FROM %s WHERE id = '%s'", e.table, e.id))
			e.inTable, e.deletedByApp = false, true
		}
	}
	c.note("%s %s", c.world.habit, summarize(rows))
}

// runJob deletes the rows that have reached their age, whether or not they were delivered.
func (c *connector) runJob() {
	c.app.commitLongTransaction() // the statement would wait for its locks
	c.audit()
	c.jobDue = false
	cutoff := periodAges[c.app.period] + c.world.keptFor
	for _, table := range c.tables() {
		c.app.writers[0].exec(fmt.Sprintf("DELETE FROM %s WHERE created_at < %s", table, c.world.timeSQL(cutoff+time.Hour)))
	}
	rows := filter(c.events, func(e *event) bool { return e.inTable && e.age > cutoff })
	for _, e := range rows {
		e.inTable = false
		e.deletedByApp = true
		e.expired = true
	}
	if len(rows) > 0 {
		c.note("the clean-up job deletes %s", describe(rows))
	}
}

// timeInsert returns how long an insert takes, up to three seconds, and rolls it back.
func (c *connector) timeInsert() time.Duration {
	if c.app.prober == nil {
		c.app.prober = c.app.newSession()
		if c.world.database == postgres {
			c.app.prober.exec("SET lock_timeout = '3s'")
		} else {
			c.app.prober.exec("SET lock_wait_timeout = 3, innodb_lock_wait_timeout = 3")
		}
	}
	s := c.app.prober
	probe := &event{n: -1, key: "probe", aggregateType: c.kafka.types[0], age: periodAges[c.app.period]}
	statement := c.insertSQL(s, c.table, probe)
	s.exec("BEGIN")
	began := time.Now()
	_, _ = s.try(statement) // one that times out has waited too
	took := time.Since(began)
	s.exec("ROLLBACK")
	return took
}
