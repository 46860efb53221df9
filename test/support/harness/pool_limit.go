package harness

import "time"

// turns limits how many exclusive servers of a service a test process uses at once, because starting one costs more
// than most tests do. Postgres starts cheaply, and only -parallel limits it.
var turns = map[string]chan struct{}{
	"kafka":            make(chan struct{}, 2),
	"mysql":            make(chan struct{}, 3),
	"mysql-nogtid":     make(chan struct{}, 2),
	"mariadb":          make(chan struct{}, 3),
	"mariadb-defaults": make(chan struct{}, 2),
}

// turnPatience ends a wait that might never end: a test can have a broker and wait for a database, while the tests that
// have the databases wait for a broker. It then gets a server beyond the limit.
const turnPatience = time.Minute

// awaitTurn waits until a test may take a server of the service. It must call done once it has returned the server.
func awaitTurn(service string) (done func()) {
	inUse, limited := turns[service]
	if !limited {
		return func() {}
	}
	select {
	case inUse <- struct{}{}:
		return func() { <-inUse }
	case <-time.After(turnPatience):
		return func() {}
	}
}
