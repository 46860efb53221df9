package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

func TestPurgeRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--yes":                               "--older-than AGE is required",
		"--aggregate= --yes":                  "--aggregate is empty",
		"--where= --yes":                      "--where is empty",
		"--aggregate 1 --older-than= --yes":   "--older-than AGE is required",
		"--aggregate 1":                       "pass --yes",
		"--aggregate 1 --archive-to old":      "cannot be combined",
		"--where true --drop-partitions":      "cannot be combined",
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

func reportOf(o purgeOptions, results ...*purge.TableResult) *purgeReport {
	r := &purgeReport{purgeOptions: o, complete: true}
	r.setResults(results)
	return r
}

func TestPurgeTextOfDryRun(t *testing.T) {
	t.Parallel()
	var o purgeOptions
	o.DryRun = true
	r := reportOf(o, &purge.TableResult{
		Table: "public.outbox", Deleted: 1, Kept: purge.Counts{"pending": 2, "parked": 1},
		Partitions: []purge.PartitionResult{{Name: "m1", Dropped: true}, {Name: "m2", Reason: "it is open"}},
	}, &purge.TableResult{Table: "public.idle"})
	expect.Equal(t, "text", r.text(), `Dry run: would purge 1 row and 1 partition, and keep 3 old rows.
  public.outbox: 1 to purge, 3 to keep
1 parked: waiting in the dead-letter topic, and not published yet.
2 pending: not published yet.
Would drop partition m1 of public.outbox.
Would keep partition m2 of public.outbox: it is open.
Purging deletes only delivered rows, so it puts no event at risk.
`)
	expect.Equal(t, "commands", strings.Join(r.steps().Commands(), "; "), "outboxd parked list; outboxd status")
}

func TestPurgeHeadline(t *testing.T) {
	t.Parallel()
	var byAge, erasure purgeOptions
	erasure.Aggregates = []string{"4711"}
	parked := purge.Counts{"parked": 2}
	unfinished := reportOf(byAge, &purge.TableResult{Deleted: 5})
	unfinished.complete = false
	for want, r := range map[string]*purgeReport{
		"Nothing to purge: no row is old enough.":                       reportOf(byAge, &purge.TableResult{}),
		"No row can be purged: 2 old rows must stay.":                   reportOf(byAge, &purge.TableResult{Kept: parked}),
		"Purged 1 row from outbox.":                                     reportOf(byAge, &purge.TableResult{Table: "outbox", Deleted: 1}),
		"Purged 5 rows from outbox, and kept 2 old rows.":               reportOf(byAge, &purge.TableResult{Table: "outbox", Deleted: 5, Kept: parked}),
		"The purge did not finish. It deleted 5 rows before the error.": unfinished,
		"Purged 42 of the 44 matching rows.":                            reportOf(erasure, &purge.TableResult{Deleted: 42, Kept: parked}),
		"No row can be purged yet: 2 matching rows must stay.":          reportOf(erasure, &purge.TableResult{Kept: parked}),
	} {
		expect.Equal(t, "headline", r.headline(), want)
	}
}

// Such a command would delete the delivered rows of every other aggregate too.
func TestErasureSuggestsNoPurgeByAge(t *testing.T) {
	t.Parallel()
	var o purgeOptions
	o.Aggregates = []string{"4711"}
	steps := reportOf(o, &purge.TableResult{
		Kept: purge.Counts{purge.Missing: 2}, Waiver: "outboxd purge --older-than 0s --from-id 1",
		Offers: []evidence.Offer{{Name: "loss-1", Missing: true}},
	}).steps()
	expect.Equal(t, "commands", strings.Join(steps.Commands(), "; "), "outboxd verify; outboxd purge --give-up loss-1")
	expect.Lacks(t, "steps, which may be logged", steps.String(), "4711")
}
