package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/purge"
)

func TestPurgeRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--yes":                               "--older-than AGE is required",
		"--older-than 7":                      "is not an age",
		"--older-than=-1h":                    "is not an age",
		"--older-than 7d":                     "pass --yes",
		"--older-than 7d --batch-size 0":      "--batch-size must be between",
		"--older-than 7d --rate 0":            "--rate must be at least 1",
		"--older-than 7d --archive-to= --yes": "--archive-to needs a table name",
		"--older-than 7d --table= --yes":      "--table needs a table name",
		"--older-than 7d --table c":           "is not in OUTBOXD_TABLES",
		"--older-than 7d --since never":       "neither a time",
		"--older-than 7d --from-id 5":         "--from-id needs --table",
	} {
		o := invoke(t, env(t, "OUTBOXD_TABLES=a,b"), strings.Fields("purge "+flags)...)
		o.expectExit(2)
		o.expectFound(want)
	}
}

func TestPurgeTextOfDryRun(t *testing.T) {
	t.Parallel()
	got := purgeText([]*purge.TableResult{{
		Table: "public.outbox", Deleted: 1, Kept: purge.Counts{"pending": 2, "left_out": 1},
		Partitions: []purge.PartitionResult{{Name: "m1", Dropped: true}, {Name: "m2", Reason: "it is open"}},
	}}, purge.Options{DryRun: true})
	const want = `public.outbox: would delete 1 row, would keep 3 old rows
  1 excluded (left out): they predate the first start, or a change of the row filter or row id; outboxd never published them, but if a poller did, --include-left-out deletes those of the first start
  2 pending: not delivered yet
  would drop partition m1
  would keep partition m2: it is open
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestPurgeVerdict(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		total            purgeTotal
		dryRun, complete bool
		want             string
	}{
		{purgeTotal{}, false, true, "Nothing to purge: no row is old enough."},
		{purgeTotal{kept: 2}, true, true, "Nothing to purge: 2 old rows must be kept."},
		{purgeTotal{deleted: 1}, true, true, "Dry run: would purge 1 row, and keep 0 old rows."},
		{
			purgeTotal{deleted: 5, kept: 1, dropped: 2},
			false,
			true,
			"Purged 5 rows and 2 partitions, and kept 1 old row.",
		},
		{purgeTotal{deleted: 5}, false, false, "Unfinished: purged 5 rows before an error. No data is at risk."},
	} {
		if got := c.total.headline(c.dryRun, c.complete); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
