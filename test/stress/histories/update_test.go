package histories

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
)

// An update of a payload after the commit is never published. The payload has a version, so that the model knows whether
// Kafka has received what the row holds now.

var updateKinds = []*stepKind{
	{name: "updated payload", play: (*connector).fillInPayload},
	{name: "upsert", play: (*connector).upsert},
}

// withUpdates inserts an update of a payload into some histories.
func withUpdates(steps []step, w world, r *rand.Rand) []step {
	if !chance(r, 30) {
		return steps
	}
	update := step{kind: pick(r, updateKinds...), connector: r.IntN(w.connectors), seed: r.Uint64()}
	return slices.Insert(steps, r.IntN(len(steps)+1), update)
}

var payloadVersion = regexp.MustCompile(`"version\\?": ?(\d+)`)

// receiveVersion notes which payload a record of e has.
func (e *event) receiveVersion(value []byte) {
	if match := payloadVersion.FindSubmatch(value); match != nil {
		version, _ := strconv.Atoi(string(match[1]))
		e.publishedVersion = max(e.publishedVersion, version)
	}
}

// altered reports whether Kafka has received the event, but not with the payload that its row has now.
func (e *event) altered() bool { return e.delivered() && e.publishedVersion < e.version }

// evidentlyAltered reports whether verify would call the row altered.
func (e *event) evidentlyAltered() bool {
	return e.altered() && e.inKafka() && !e.mayHaveOtherForm() && len(e.owner.kafka.open) == 0
}

// mayHaveOtherForm adds to otherForm the rows that were in the table at an import. Once other rows are purged and the log
// is lost, nothing shows that outboxd has published such a row itself.
func (e *event) mayHaveOtherForm() bool {
	return e.otherForm || (e.unverified && e.exposedToLoss && e.owner.purged)
}

// nextPayload counts an update of e, and returns the SQL for its payload.
func (c *connector) nextPayload(e *event) string {
	c.unusual = true
	e.version++
	e.rewritten, e.updated = true, true
	return fmt.Sprintf(`'{"n": %d, "version": %d}'`, e.n, e.version)
}

// fillInPayload inserts an event and updates its payload before the commit, as JPA does.
//
// On Postgres the publication may have only inserts. A savepoint then keeps a spot check from telling that the update is
// the transaction's own, which would stop the connector.
func (c *connector) fillInPayload(r *rand.Rand) {
	s := pick(r, c.app.writers[:]...)
	c.app.transactions++
	s.exec("BEGIN")
	e := c.newEvent(randomKey(r))
	c.insert(s, c.table, e)
	if c.world.database == postgres {
		s.exec("SAVEPOINT fill_in")
	}
	s.exec(fmt.Sprintf("UPDATE %s SET payload = %s WHERE id = '%s'", c.table, c.nextPayload(e), e.id))
	c.app.commit(s)
	c.note("commits %s with an updated payload", summarize([]*event{e}))
	c.committed([]*event{e})
}

// upsert writes a new payload onto an existing row.
func (c *connector) upsert(r *rand.Rand) {
	if c.env["OUTBOXD_PURGE_AFTER"] != "" || c.env["OUTBOXD_MARK_DELIVERED"] != "" {
		c.stop() // or the model could not tell whether the row was purged or marked before the upsert
	}
	c.audit()
	rows := filter(c.events, func(e *event) bool { return e.inTable && !e.oversized })
	if len(rows) == 0 {
		return
	}
	e := pick(r, rows...)
	onConflict := "ON DUPLICATE KEY UPDATE"
	if c.world.database == postgres {
		onConflict = "ON CONFLICT ON CONSTRAINT " + c.primaryKeyOf(e.table) + " DO UPDATE SET"
	}
	c.app.writers[0].exec(fmt.Sprintf("INSERT INTO %s (%s) SELECT * FROM (SELECT %[2]s FROM %[1]s WHERE id = '%[3]s' AND n = %d) AS existing %s payload = %s",
		e.table, c.world.insertedColumns(), e.id, e.n, onConflict, c.nextPayload(e)))
	c.note("upserts onto %s", summarize([]*event{e}))
}

// primaryKeyOf returns the name of a Postgres table's primary key, which a table swap changes.
func (c *connector) primaryKeyOf(table string) string {
	return c.app.writers[0].column("SELECT conname FROM pg_constraint WHERE contype = 'p' AND conrelid = '" + table + "'::regclass")[0]
}

// hasUpdatedPayload reports whether the application has updated the payload of a row that still exists.
func (c *connector) hasUpdatedPayload() bool {
	return slices.ContainsFunc(c.events, func(e *event) bool { return e.inTable && e.version > 0 })
}
