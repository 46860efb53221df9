package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
)

// warningFor is preflight.Failed for an error that does not prevent a start.
func warningFor(id string, err error) preflight.Result {
	r := preflight.Failed(id, err)
	r.Status = preflight.Warn
	return r
}

// withFix returns r with other steps.
func withFix(r preflight.Result, fix ...advice.Advice) preflight.Result {
	return finding.New(r.Status, r.ID, r.Found, fix...)
}

func anyFailed(results []preflight.Result) bool {
	return slices.ContainsFunc(results, func(r preflight.Result) bool { return r.Status == preflight.Fail })
}

// indexOfFailure returns the index of the first failure with an ID, or -1.
func indexOfFailure(results []preflight.Result, id string) int {
	return slices.IndexFunc(results, func(r preflight.Result) bool { return r.ID == id && r.Status == preflight.Fail })
}

// withoutRepeats removes the results whose text is among the earlier ones.
func withoutRepeats(results, earlier []preflight.Result) []preflight.Result {
	return slices.DeleteFunc(results, func(r preflight.Result) bool {
		return slices.ContainsFunc(earlier, func(other preflight.Result) bool { return other.Found == r.Found })
	})
}

// supersede merges two lists of results. The earlier ones were found without the checkpoint and the later ones with it,
// so both may be about the same thing, under the same ID. A later result:
//
//   - replaces one with the same ID and text, so that the report does not repeat itself
//   - or else replaces the only earlier one with its ID, if that passed, so that "OK" does not stand beside a failure
//   - or else is appended, so that no problem is hidden
func supersede(earlier, later []preflight.Result) []preflight.Result {
	results := slices.Clone(earlier) // so an index into earlier is one into results too
	for _, r := range later {
		duplicate := slices.IndexFunc(results, func(other preflight.Result) bool {
			return other.ID == r.ID && other.Found == r.Found
		})
		only, hasOnlyOne := onlyResultWithID(earlier, r.ID)
		switch {
		case duplicate >= 0:
			results[duplicate] = r
		case hasOnlyOne && results[only].Status == preflight.OK:
			results[only] = r
		default:
			results = append(results, r)
		}
	}
	return results
}

// onlyResultWithID returns the index of the result with an ID. It reports false if there is none, or more than one.
func onlyResultWithID(results []preflight.Result, id string) (index int, ok bool) {
	hasID := func(r preflight.Result) bool { return r.ID == id }
	first := slices.IndexFunc(results, hasID)
	return first, first >= 0 && !slices.ContainsFunc(results[first+1:], hasID)
}

// settlePublication replaces a failure of the publication in earlier with the result that knows the checkpoint, and so
// knows which tables are new. It returns the rest of stored, the results of checkStore.
func settlePublication(earlier, stored []preflight.Result) []preflight.Result {
	failure := indexOfFailure(earlier, publicationCheck)
	settled := slices.IndexFunc(stored, func(r preflight.Result) bool { return r.ID == publicationCheck })
	if failure < 0 || settled < 0 {
		return stored
	}
	earlier[failure] = stored[settled]
	return slices.Delete(stored, settled, settled+1)
}

// How many results of one kind condense keeps, beyond one for each entry of OUTBOXD_TABLES.
const (
	extraPassesShown   = 2
	extraProblemsShown = 20
)

// condense shortens a report in which the "table." checks are repeated for many tenants. Of the results with one ID and
// status it keeps the first few, and the last of those says how many were omitted. entries is the number of entries in
// OUTBOXD_TABLES.
func condense(results []preflight.Result, entries int) (kept []preflight.Result) {
	type kind struct {
		id     string
		status preflight.Status
		plain  bool // so that passes do not displace a caveat
	}
	total := map[kind]int{}
	for _, r := range results {
		total[kind{r.ID, r.Status, finding.IsPlainPass(r)}]++
	}

	seen := map[kind]int{}
	for _, r := range results {
		k := kind{r.ID, r.Status, finding.IsPlainPass(r)}
		limit := entries + extraPassesShown
		if r.Status != preflight.OK {
			limit = entries + extraProblemsShown
		}
		seen[k]++
		tooMany := strings.HasPrefix(r.ID, "table.") && total[k] > limit
		if tooMany && seen[k] > limit {
			continue
		}
		if tooMany && seen[k] == limit {
			r.Found += fmt.Sprintf(" (%d more such results are not shown)", total[k]-limit)
		}
		kept = append(kept, r)
	}
	return kept
}

// withFixes puts each finding on one line and adds a default fix to each problem that has none.
func withFixes(results []preflight.Result) []preflight.Result {
	for i := range results {
		r := &results[i]
		r.Found = strings.Join(strings.Fields(r.Found), " ")
		if r.Status != preflight.OK && len(r.Fix) == 0 {
			finding.Advise(r, advice.Do("%s", defaultFix(r.ID)))
		}
	}
	return results
}

// defaultFix returns general advice for a check whose id is "part.check", such as "pg.reachable".
func defaultFix(id string) string {
	part, check, _ := strings.Cut(id, ".")
	server := map[string]string{"pg": "a PostgreSQL primary", "mysql": "a MySQL or MariaDB server"}[part]
	switch {
	case server != "" && check != "reachable":
		return "The database in OUTBOXD_SOURCE_URL was reached, but this check failed with the error above. See the server's log, then run `outboxd check` again."
	case server != "":
		return fmt.Sprintf("Check host and port in OUTBOXD_SOURCE_URL: %s must listen there and be reachable from this host.", server)
	case part == "table":
		return "Check that OUTBOXD_MAINTENANCE_URL, or OUTBOXD_SOURCE_URL if that is not set, reaches the primary, then run `outboxd check` again."
	case part == "kafka":
		return "Check OUTBOXD_KAFKA_BROKERS: Kafka must listen there and be reachable from this host."
	}
	return "Check that the store in OUTBOXD_CHECKPOINT can be read and written."
}
