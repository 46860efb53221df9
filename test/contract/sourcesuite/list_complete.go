package sourcesuite

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// A row that a listing silently omits passes verify, and recover does not publish it.

// ListKeepsToItsBounds lists up to and from a row that is exactly at the bound.
func ListKeepsToItsBounds(t *testing.T, backend Backend) {
	d := backend(t, "id INT PRIMARY KEY, created_at TIMESTAMP NULL")
	exec(t, d.SQL, "INSERT INTO outbox VALUES (1, '2026-01-01 00:00:01'), (2, '2026-01-01 00:00:02'), (3, '2026-01-01 00:00:03')")
	s := d.New(t, Options{TimeZone: func(*source.Table) *time.Location { return time.UTC }})

	second := listAll(t, s, database.Listing{Ordered: true}, 3)[1].Tx.CommitAt
	expectListed(t, s, database.Listing{Ordered: true, Since: second}, "since the time of row 2", "2<3")
	expectListed(t, s, database.Listing{Ordered: true, Until: second}, "until the time of row 2", "1")
	expectListed(t, s, database.Listing{Ordered: true, FromID: "2"}, "from row 2", "2<3")
	expectListed(t, s, database.Listing{Ordered: true, ToID: "2"}, "to row 2", "1<2")
}

// ListFailsWhenCutShort breaks the connection in the middle of the rows.
func ListFailsWhenCutShort(t *testing.T, backend Backend) {
	const rows, size = 200, 1000
	d := backend(t, "id INT PRIMARY KEY, payload TEXT")
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", rows, func(i int) string { return fmt.Sprintf("(%d, REPEAT('x', %d))", i, size) })
	proxy := Proxy(t, d.Addr)
	listAll(t, d.New(t, Options{Addr: proxy.Addr()}), database.Listing{}, rows)

	proxy.CutAfter(faultproxy.ToClient, proxy.Forwarded(faultproxy.ToClient)-rows*size/2)
	if listed, err := List(t, d.New(t, Options{Addr: proxy.Addr()}), database.Listing{}); err == nil {
		t.Errorf("got %d of %d rows, and no error", len(listed), rows)
	}
}
