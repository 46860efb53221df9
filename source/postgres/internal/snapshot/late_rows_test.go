package snapshot

import (
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Only a value that is certainly after the snapshot's end may be left out of the late rows.
func TestPastEnd(t *testing.T) {
	t.Parallel()
	compare := func(c catalog.Column, end string) snapshot.PastEnd {
		return pastEnd(sortColumns([]catalog.Column{c})[0].Type, end)
	}
	integer, timestamp := catalog.Column{BaseType: pgtype.Int8OID}, catalog.Column{BaseType: pgtype.TimestamptzOID}
	for _, c := range []struct {
		name   string
		column catalog.Column
		end    string
		value  string
		past   bool
	}{
		{"greater", integer, "100", "1000", true},
		{"equal", integer, "100", "100", false},
		{"less", integer, "100", "99", false},
		{"NaN", catalog.Column{BaseType: pgtype.NumericOID}, "100", "NaN", false},
		{"later", timestamp, "2026-11-30 12:00:00.1+00", "2026-11-30 12:00:00.12+00", true},
		{"earlier", timestamp, "2026-11-30 12:00:00.1+00", "2026-11-30 12:00:00.09+00", false},
		{"infinity", timestamp, "2026-11-30 12:00:00+00", "infinity", false},
		{"without a zone", catalog.Column{BaseType: pgtype.TimestampOID}, "2026-11-30 12:00:00", "2026-12-01 00:00:00", true},
	} {
		f := compare(c.column, c.end)
		if f == nil || f([]byte(c.value)) != c.past {
			t.Errorf("%s: want %t", c.name, c.past)
		}
	}
	if compare(catalog.Column{BaseType: pgtype.UUIDOID}, "a0000000-0000-0000-0000-000000000000") != nil {
		t.Error("a UUID was compared")
	}
}
