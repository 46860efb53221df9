package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sortkey"
)

// An orderTest holds the tables' sort keys against the order in which Kafka has the delivered rows.
type orderTest struct {
	*job
	gap *gap
	// byEntry adds up the observations for each entry. The tenants of a pattern are written by one application, so what
	// one of them shows holds for all.
	byEntry map[compare.Sorting]compare.DeliveredOrder
}

func newOrderTest(j *job, g *gap) orderTest {
	sums := map[compare.Sorting]compare.DeliveredOrder{}
	for sorting, seen := range g.Delivered {
		sorting.Table = j.entryOf(sorting.Table)
		sum := sums[sorting]
		sum.Agreeing += seen.Agreeing
		sum.Contradicted = sum.Contradicted || seen.Contradicted
		sum.LocalTime = sum.LocalTime || seen.LocalTime
		sum.Tied = sum.Tied || seen.Tied
		sums[sorting] = sum
	}
	return orderTest{job: j, gap: g, byEntry: sums}
}

// delivered returns how well Kafka's order agrees with a Sorting.
func (o orderTest) delivered(wanted compare.Sorting) compare.DeliveredOrder {
	wanted.Table = o.entryOf(wanted.Table)
	return o.byEntry[wanted]
}

// leastTrusted rates each Sorting that decides the order of two rows to publish, which are the keys of rows.Needed. It
// returns the lowest rating, and the reason for it.
//
// A table does not record the commit order, so a recovery relies on its sort key. The evidence for that is the
// delivered rows, which Kafka has in commit order. If it has rows 1, 2 and 3 of an aggregate in that order, they agree
// with sorting by id. If it has 1, 3 and 2, they may contradict it.
func (o orderTest) leastTrusted(rows *compare.Conflicts) (least sortkey.Trust, why string) {
	least = sortkey.Proven
	byTable := func(a, b compare.Sorting) int { return cmp.Compare(a.Table, b.Table) }
	for _, sorting := range slices.SortedFunc(maps.Keys(rows.Needed), byTable) {
		seen := o.delivered(sorting).Observed
		seen.Dispute = rows.Needed[sorting] // whether the rows to publish themselves speak against the key
		if trust, reason := o.sortKey(sorting.Table).Trust(sorting.ByCommit, seen); trust < least {
			least = trust
			why = fmt.Sprintf("the order of the missing events of %s is unknown: %s", sorting.Table, reason)
		}
	}
	return least, why
}

// forecast lists the tables whose order would stop a future recovery. It names at most one table for each entry of
// OUTBOXD_TABLES.
func (o orderTest) forecast() (found obstacles) {
	g := o.gap
	recordsRemoved := g.trimmed || g.selector.Counts.Compacted > 0
	reported := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(g.tables)) {
		entry := o.entryOf(name)
		if reported[entry] {
			continue
		}
		key := o.sortKey(name)
		byCommit := key.ByCommit || key.HasCommitTimes
		why := whyUnordered(key, byCommit, o.delivered(compare.Sorting{Table: name, ByCommit: byCommit}))
		switch {
		case why != "":
			found.add(key.Fix, "the rows of %s cannot be put in order: %s. That stops a recovery if two events of one aggregate are missing", name, why)
		case recordsRemoved && g.audit.LacksKeys(name) && !key.ByCommit && key.Basis != sortkey.Counter:
			// A total identifies the delivered rows only if they sort before all others. Only commit times ensure that.
			// A counter that has just been configured divides the total from the next event on.
			found.add(key.Fix, "%s has neither an integer id nor a creation time, and Kafka has removed older records, so a missing row can look like a delivered one. That stops a recovery if a missing row sorts before a delivered one, as when its transaction was open at the stop", name)
		default:
			continue
		}
		reported[entry] = true
	}
	return found
}

// whyUnordered says why a sort key cannot be relied on to order new rows, or returns "" if it can.
func whyUnordered(key sortkey.Key, byCommit bool, seen compare.DeliveredOrder) string {
	if _, why := key.Trust(byCommit, seen.Observed); why != "" {
		return why
	}
	// The key is trusted, but two rows may have the same value.
	switch {
	case key.Unique:
		return ""
	case key.Basis == sortkey.None && !key.ByCommit:
		return "it has neither an integer key nor a creation time"
	case key.Coarse && !key.ByCommit:
		return key.Name + " has only whole seconds"
	case seen.Tied:
		return "nothing orders some delivered events of one aggregate"
	}
	return ""
}

// plainName matches a column name that is suggested without quotes.
var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// arbitraryOrder returns a value for OUTBOXD_SNAPSHOT_ORDER_BY that keeps the known order and breaks ties by the id.
// It is the current value, if any, followed by the columns of the creation time and the id.
func arbitraryOrder(cfg *config.Config, tables map[string]*source.Table) string {
	quote := `"`
	if cfg.Source.MySQL() {
		quote = "`"
	}
	var orders []string // the distinct lists of columns
	for _, t := range tables {
		columns := routing.CountedColumns(cfg)(t)
		by := slices.DeleteFunc([]string{columns.Created, columns.ID}, func(name string) bool { return name == "" })
		for i, name := range by {
			if !plainName.MatchString(name) {
				by[i] = quote + strings.ReplaceAll(name, quote, quote+quote) + quote
			}
		}
		list := strings.Join(by, ", ")
		if len(by) > 0 && !slices.Contains(orders, list) {
			orders = append(orders, list)
		}
	}

	// If the tables need different lists, a constant is the only order that suits them all. The source appends each
	// table's key to it.
	order := "1"
	if len(orders) == 1 {
		order = orders[0]
	}
	if current := cfg.Snapshot.OrderBy; current != "" {
		return current + ", " + order
	}
	return order
}
