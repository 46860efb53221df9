package pgsource

import (
	"testing"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestRetentionLimitIsReportedOnlyWhenSet(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	s := newSource(t, d.config())
	stream, err := s.Open(t.Context(), begin(t, s))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close(t.Context()) }()
	retention := func() database.Retention { return stream.Retention() }
	harness.Eventually(t, "the first measurement", func() bool { return !retention().AskedAt.IsZero() })
	if retention().Limit != nil {
		t.Errorf("%+v without a limit", retention().Limit)
	}
	d.setting(t, "max_slot_wal_keep_size", "8GB")
	harness.Eventually(t, "the limit is reported", func() bool { l := retention().Limit; return l != nil && l.Left > 0 && l.Left <= 9<<30 })
}
