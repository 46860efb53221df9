package harness

import "time"

// turns limits how many exclusive servers of a service the siblings use at once, because starting one costs more than
// most tests do. Postgres starts cheaply, and only Admit limits it.
var turns = map[string]int{"kafka": 2, "mysql": 3, "mysql-nogtid": 2, "mariadb": 3, "mariadb-defaults": 2}

// turnPatience ends a wait that might never end: a test can have a broker and wait for a database, while the tests that
// have the databases wait for a broker. It then gets a server beyond the limit.
const turnPatience = time.Minute

// awaitTurn waits until a test may take a server of the service. It must call done once it has returned the server.
func awaitTurn(service string) (done func()) {
	limit, limited := turns[service]
	if !limited {
		return func() {}
	}
	slot := slots{service, limit}.take(turnPatience)
	return func() { unlock(slot) }
}
