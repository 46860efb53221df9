package mysqlsource

import (
	"fmt"
	"os"
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// bytesRead returns how much a server's process has read from files and sockets.
func bytesRead(t *testing.T, service string) (n int64) {
	t.Helper()
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", harness.ServerPIDs(t, service)[0]))
	if err == nil {
		_, err = fmt.Sscanf(string(counters), "rchar: %d", &n)
	}
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Continuous purging validates a position every few seconds.
func TestValidationDoesNotReadTheEarlierBinlog(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	const earlier = 16 << 20
	w := d.session(t)
	w.exec(t, "FLUSH BINARY LOGS")
	w.exec(t, "CREATE TABLE files (content longblob)")
	for range 16 {
		w.exec(t, fmt.Sprintf("INSERT INTO files VALUES (REPEAT('x', %d))", earlier/16))
	}
	s := newSource(t, d.config())
	stream := sourcesuite.Open(t, s, begin(t, s))
	d.write(t, true, "1")
	_, at := rows(t, stream, 1)

	before := bytesRead(t, "mysql")
	if err := newSource(t, d.config()).ValidatePosition(t.Context(), at); err != nil {
		t.Fatal(err)
	}
	if read := bytesRead(t, "mysql") - before; read > earlier/2 {
		t.Errorf("the server has read %d MiB", read>>20)
	}
}
