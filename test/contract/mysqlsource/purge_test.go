package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
)

// The prepare of an XA transaction is needed only if it has outbox rows.
func TestXAPreparePurged(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		d.exec(t, "CREATE TABLE orders (id INT)")
		s := newSource(t, d.config())
		at := begin(t, s)
		d.prepare(t, "order", "INSERT INTO orders VALUES (1)")
		d.write(t, true, "1")
		at = expectIDs(t, s, at, "1")
		d.exec(t, "FLUSH BINARY LOGS")
		d.write(t, true, "2")
		at = expectIDs(t, s, at, "2")
		d.purgeTo(t, field(t, at, "file"))
		d.commit(t, "order")
		d.write(t, true, "3")
		at = expectIDs(t, s, at, "3")

		d.prepare(t, "order", "INSERT INTO outbox (id) VALUES (4)") // the same ID, now with an event
		d.exec(t, "FLUSH BINARY LOGS")
		d.write(t, true, "5")
		at = expectIDs(t, s, at, "5")
		d.purgeTo(t, field(t, at, "file"))
		d.commit(t, "order")
		_ = streamStops(t, s, at, fault.CodePositionLost)
	})
}

// MariaDB lists its GTIDs at the start of each file, which shows whether a purged file had anything after a position.
func TestFirstPositionPurged(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb-defaults")
	d := newDatabase(t, "mariadb-defaults", smallTable)
	s := newSource(t, d.config())
	at := begin(t, s)
	d.purge(t)
	d.write(t, true, "1")
	expectIDs(t, s, at, "1")
	d.purge(t)
	_ = streamStops(t, s, at, fault.CodePositionLost)
}
