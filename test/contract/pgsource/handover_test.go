package pgsource

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
)

// The other reader stopped before the connector's slot begins. The handover counts exactly the events that it may not have published.
func TestHandoverFindsEventsBetweenSlots(t *testing.T) {
	t.Parallel()
	d := table(t, "(id bigint, aggregate_id text, payload jsonb) PARTITION BY LIST (id)")
	d.Exec(t, `CREATE TABLE "Other Rows" PARTITION OF outbox DEFAULT`)
	d.Exec(t, `ALTER TABLE "Other Rows" OWNER TO cdc`)
	old := d.slot + "_old"
	d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, old)
	slow, fast := d.session(t), d.session(t)
	exec(t, slow, `BEGIN`, insert(1))
	exec(t, fast, `BEGIN`, insert(2))
	err := fast.Raw(func(conn any) error { // two rows at one LSN
		_, err := conn.(*stdlib.Conn).Conn().PgConn().CopyFrom(t.Context(), strings.NewReader("3\n4\n"), `COPY outbox (id) FROM STDIN`)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	exec(t, fast, `COMMIT`)
	exec(t, slow, `COMMIT`, `CREATE TABLE outbox_2 AS SELECT 1 AS id`)
	s := newSource(t, d.config())
	start, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
	if err != nil {
		t.Fatal(err)
	}
	first := postgres.DescribePosition(start)
	h := postgres.Handover{Source: s, Slot: old}

	// at returns the progress of a reader whose last record is the first one that matches pattern.
	at := func(pattern string, isInsert bool) (p postgres.ReaderProgress) {
		err := d.SQL().QueryRowContext(t.Context(), `
			SELECT xid::text::bigint, (lsn - '0/0')::bigint, (greatest(lsn, commit) - '0/0')::bigint
			FROM (SELECT *, max(lsn) FILTER (WHERE data LIKE 'COMMIT%') OVER (ORDER BY ordinality) AS commit
			      FROM pg_logical_slot_peek_changes($1, NULL::pg_lsn, NULL, 'skip-empty-xacts', 'on') WITH ORDINALITY) c
			WHERE data LIKE $2 ORDER BY ordinality LIMIT 1`, old, pattern).Scan(&p.XID, &p.Change, &p.Published)
		if err != nil {
			t.Fatal(err)
		}
		p.ChangeIsInsert = isInsert
		return p
	}
	requireGap := func(p postgres.ReaderProgress, want string) {
		t.Helper()
		if _, _, err := h.Start(t.Context(), p); !fault.Is(err, fault.CodeUnfinished) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", p, err, want)
		}
	}
	requireGap(postgres.ReaderProgress{}, "in between (4)")
	requireGap(at("%]:2 %", true), "in between (3)")
	requireGap(at("%]:3 %", true), "in between (2)")
	requireGap(at("COMMIT%", false), "in between (1)") // the slow transaction's row has an earlier LSN
	requireGap(at("%]:1 %", false), "in between (1)")  // its BEGIN has the same LSN as its row
	done := at("%]:1 %", true)
	if lsn, overlaps, err := h.Start(t.Context(), done); err != nil || overlaps || lsn != first {
		t.Errorf("after the last event: %s, %t, %v; want %s", lsn, overlaps, err, first)
	}

	d.Exec(t, `SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)`, old, first)
	requireGap(done, "its slot was moved")
	done.TrustSlot = true
	if lsn, _, err := h.Start(t.Context(), done); err != nil || lsn != first {
		t.Errorf("with a trusted slot: %s, %v; want %s", lsn, err, first)
	}
}
