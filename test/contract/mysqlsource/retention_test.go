package mysqlsource

import (
	"math"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The stream reports how much binlog follows the confirmed position, and when the server may purge it.
func TestReportsRetention(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		retainer := st
		d.write(t, true, "1")
		_, at := rows(t, st, 1)
		w := d.session(t)
		w.exec(t, "CREATE TABLE bulk (b LONGBLOB)")
		w.exec(t, "INSERT INTO bulk VALUES (REPEAT('x', 3000000))")
		w.exec(t, "FLUSH BINARY LOGS")
		if r := retainer.Retention(); !r.AskedAt.IsZero() {
			t.Errorf("before anything is confirmed: %+v", r)
		}
		st.Confirm(at)
		harness.Eventually(t, "retention is measured", func() bool { return !retainer.Retention().AskedAt.IsZero() })
		r := retainer.Retention()
		if r.Bytes < 3000000 {
			t.Errorf("only %d bytes follow the position", r.Bytes)
		}
		kept := w.value(t, "SELECT @@global.binlog_expire_logs_seconds")
		switch {
		case kept == "0" && r.Limit != nil:
			t.Errorf("got a limit although the binlog never expires: %+v", r.Limit)
		case kept != "0" && (r.Limit == nil || r.Limit.Left <= 0 || !math.IsInf(r.Limit.Seconds(), 1)):
			t.Errorf("the binlog expires after %s s, but the limit is %+v", kept, r.Limit)
		}
		closed := make(chan error, 1)
		go func() { closed <- st.Close(t.Context()) }()
		select {
		case err := <-closed:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(patience):
			t.Error("Close did not stop the monitor")
		}
	})
}
