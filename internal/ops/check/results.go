package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
)

// report has the results of the checks, in the order in which they are shown.
type report []preflight.Result

// add appends results. If several steps have found a problem with the same table or topic, the last one's result
// stands, except that a warning does not replace a failure.
func (all *report) add(results ...preflight.Result) {
	for _, r := range results {
		i := -1
		if subject := r.Subject(); subject != "" {
			i = all.index(r.ID, func(other preflight.Result) bool { return other.Subject() == subject })
		}
		switch {
		case i < 0:
			*all = append(*all, r)
		case failed(r) || !failed((*all)[i]):
			(*all)[i] = r
		}
	}
}

// revise adds the results of the checks that know the checkpoint. The source has answered some of the same questions
// without it, so a check's only result is replaced if it passed. The publication's is replaced even if it failed,
// because only the checkpoint shows whether a table that it lacks is new.
func (all *report) revise(results ...preflight.Result) {
	earlier := map[string][]int{} // indexes, by id
	for i, r := range *all {
		earlier[r.ID] = append(earlier[r.ID], i)
	}
	for _, r := range results {
		if at := earlier[r.ID]; len(at) == 1 && (passed((*all)[at[0]]) || r.ID == publicationCheck) {
			(*all)[at[0]] = r
		} else {
			all.add(r)
		}
	}
}

// index returns the position of the first result of a check that meets a condition, or -1.
func (all report) index(id string, meets condition) int {
	return slices.IndexFunc(all, func(r preflight.Result) bool { return r.ID == id && meets(r) })
}

func (all report) has(id string, meets condition) bool { return all.index(id, meets) >= 0 }

func (all report) anyFailed() bool { return slices.ContainsFunc(all, failed) }

// adviseForSink applies command.FixForSink to each result.
func (all report) adviseForSink(c *config.Config) {
	for i, r := range all {
		if fix := r.Fix.Advice(); command.NeedsOtherFix(c, fix) {
			all[i] = withFix(r, command.FixForSink(c, fix))
		}
	}
}

// shown returns the results that no other one explains. Each is on one line, and each problem has a fix.
func (all report) shown() (results []preflight.Result) {
	for _, r := range all {
		if all.explains(r) {
			continue
		}
		if r.ID != previewCheck { // a record's spaces are data
			r.Found = strings.Join(strings.Fields(r.Found), " ")
		}
		if !passed(r) && len(r.Fix) == 0 {
			r.Add(defaultFix(r.ID))
		}
		results = append(results, r)
	}
	return results
}

// warningFor is preflight.Failed for an error that does not prevent a start.
func warningFor(id string, err error) preflight.Result {
	r := preflight.Failed(id, err)
	r.Status = preflight.StatusWarn
	return r
}

// withFix returns r with other steps.
func withFix(r preflight.Result, fix ...fault.Advice) preflight.Result {
	r.SetFix(fix...)
	return r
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
		total[kind{r.ID, r.Status, r.IsPlainPass()}]++
	}

	seen := map[kind]int{}
	for _, r := range results {
		k := kind{r.ID, r.Status, r.IsPlainPass()}
		limit := entries + extraPassesShown
		if r.Status != preflight.StatusOK {
			limit = entries + extraProblemsShown
		}
		seen[k]++
		tooMany := group(r.ID) == "table" && total[k] > limit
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

// group returns what a check examines, such as "pg" for pg.slot.
func group(id string) string {
	name, _, _ := strings.Cut(id, ".")
	return name
}

// defaultFix returns general advice for a check that ended with an error which has none.
func defaultFix(id string) fault.Advice {
	const checkAddress = "Check host and port in OUTBOXD_SOURCE_URL: %s must listen there and be reachable from this host."
	switch id {
	case pgReachableCheck:
		return fault.Do(checkAddress, "a PostgreSQL primary")
	case mysqlReachableCheck:
		return fault.Do(checkAddress, "a MySQL or MariaDB server")
	}
	switch group(id) {
	case "pg", "mysql":
		return fault.Do("The database in OUTBOXD_SOURCE_URL was reached, but this check failed with the error above. See the server's log, then run `outboxd check` again.")
	case "table":
		return fault.Do("Check that OUTBOXD_MAINTENANCE_URL, or OUTBOXD_SOURCE_URL if that is not set, reaches the primary, then run `outboxd check` again.")
	case "kafka":
		return fault.Do("Check OUTBOXD_KAFKA_BROKERS: Kafka must listen there and be reachable from this host.")
	case "checkpoint":
		return fault.Do("Check that the store in OUTBOXD_CHECKPOINT can be read and written.")
	}
	return fault.Do("Run `outboxd check` again.")
}
