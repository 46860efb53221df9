package upgrade

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Without a tally, as in a checkpoint of 0.2.0, nothing but a count at the start tells the earlier rows from one that
// bypasses the log later. That count must survive a rollback.
func TestSuspicionAfterUpgradeSparesEarlierRows(t *testing.T) {
	setups := []setup{
		{service: "mysql-nogtid", mode: topicCheckpoint, exclusive: true, extra: true}, // every connector of a server sees a statement
		{service: "mariadb", mode: exactlyOnce, exclusive: true, extra: true},
		{service: "postgres", mode: fileCheckpoint},
	}
	forEachSetup(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		_, isMySQL := c.DB.(*harness.MySQL)
		prepare := o.prepareAttach
		if isMySQL {
			prepare = o.prepareStatement
		}
		insertUnlogged := prepare()
		o.firstStart(c.released)
		o.deliver(c.released)
		o.removeTally()
		o.commit("delivered", 2, 0) // still in the log at the upgrade

		p := c.start(c.current)
		p.WaitActive(t)
		p.WaitLog(t, "counted the rows that precede the tally", 0)
		p.Stop(t)
		o.deliver(c.released)

		if isMySQL {
			o.asStatement("INSERT INTO unrelated VALUES (1)")
			o.deliver(c.current, "verify", "--wait")
		}
		insertUnlogged()
		p = c.start(c.current)
		p.WaitLog(t, "rows reached a table without passing through the log", 0)
		o.commit("delivered", 1, 0)
		c.Tail.WaitEvents(t, len(o.events)-1)
		p.Stop(t)
		o.purgeMissing(c.current, map[string]int{"unlogged": 1})
	})
}

// removeTally saves the checkpoint without its tally.
func (o *trackedOutbox) removeTally() {
	o.t.Helper()
	o.rewrite(func(saved *checkpoint.Checkpoint) { saved.Tally = "" })
}

// rewrite saves the checkpoint with a change.
func (o *trackedOutbox) rewrite(change func(*checkpoint.Checkpoint)) {
	o.t.Helper()
	o.withStore(func(s checkpoint.Store) error {
		saved, err := s.Load(o.t.Context())
		if err != nil {
			return err
		}
		change(&saved)
		return s.Save(o.t.Context(), saved)
	})
}

// prepareStatement returns a function that inserts a row through a trigger, in statement format.
func (o *trackedOutbox) prepareStatement() (insert func()) {
	o.t.Helper()
	o.exec("CREATE TABLE unrelated (n INT)")
	o.exec("CREATE TABLE orders (n INT)")
	o.exec(fmt.Sprintf(`CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW
		INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'unlogged', 'created', '{"seq": 1}')`, o.Type()))
	return func() { o.asStatement("INSERT INTO orders VALUES (1)") }
}

// prepareAttach partitions the outbox, and returns a function that attaches a partition with a row.
func (o *trackedOutbox) prepareAttach() (insert func()) {
	o.t.Helper()
	o.exec(`SET LOCAL ROLE cdc;
		ALTER TABLE outbox RENAME TO template;
		CREATE TABLE outbox (LIKE template INCLUDING ALL) PARTITION BY RANGE (id);
		CREATE TABLE positive PARTITION OF outbox FOR VALUES FROM (0) TO (MAXVALUE);
		CREATE TABLE negative (LIKE template INCLUDING DEFAULTS)`)
	o.exec(fmt.Sprintf(`INSERT INTO negative (id, aggregate_type, aggregate_id, event_type, payload) VALUES (-1, '%s', 'unlogged', 'created', '{"seq": 1}')`, o.Type()))
	return func() { o.exec("ALTER TABLE outbox ATTACH PARTITION negative FOR VALUES FROM (MINVALUE) TO (0)") }
}

// asStatement runs a change that MySQL logs in statement format.
func (o *trackedOutbox) asStatement(change string) {
	o.t.Helper()
	session, err := o.DB.SQL().Conn(o.t.Context())
	if err != nil {
		o.t.Fatal(err)
	}
	defer session.Close()
	for _, statement := range []string{"SET binlog_format = STATEMENT", change, "SET binlog_format = ROW"} {
		if _, err := session.ExecContext(o.t.Context(), statement); err != nil {
			o.t.Fatal(err)
		}
	}
}
