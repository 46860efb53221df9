package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

// deliveredOrder returns what Kafka shows about a sorting. One application writes all the tables of a pattern, so their
// records count together.
func (r *recoverer) deliveredOrder(g *gap, of compare.Sorting) compare.DeliveredOrder {
	if g.byEntry == nil {
		g.byEntry = map[compare.Sorting]compare.DeliveredOrder{}
		for sorting, seen := range g.Delivered {
			sorting.Table = r.entryOf(sorting.Table)
			all := g.byEntry[sorting]
			all.Agreeing += seen.Agreeing
			all.Contradicted = all.Contradicted || seen.Contradicted
			all.Tied = all.Tied || seen.Tied
			g.byEntry[sorting] = all
		}
	}
	of.Table = r.entryOf(of.Table)
	return g.byEntry[of]
}

// leastTrusted returns the lowest trust in a sort key that the order of some rows depends on, and why it is low.
func (r *recoverer) leastTrusted(g *gap, rows *compare.Conflicts) (least sortkey.Trust, why string) {
	least = sortkey.Proven
	byTable := func(a, b compare.Sorting) int { return cmp.Compare(a.Table, b.Table) }
	for _, sorting := range slices.SortedFunc(maps.Keys(rows.Needed), byTable) {
		seen := r.deliveredOrder(g, sorting).Observed
		seen.Disputed = rows.Needed[sorting]
		if trust, reason := r.sortKey(sorting.Table).Trust(sorting.ByCommit, seen); trust < least {
			least = trust
			why = fmt.Sprintf("the order of the missing events of %s is unknown: %s", sorting.Table, reason)
		}
	}
	return least, why
}

// orderForecast lists the tables whose next rows could not be put in order, one for each entry of OUTBOXD_TABLES.
func (r *recoverer) orderForecast(g *gap) (found obstacles) {
	const consequence = "That stops a recovery if two events of one aggregate are missing"
	said := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(g.tables)) {
		key := r.sortKey(name)
		seen := r.deliveredOrder(g, compare.Sorting{Table: name, ByCommit: key.ByCommit})
		_, why := key.Trust(key.ByCommit, seen.Observed)
		switch {
		case why != "" || key.Unique:
		case key.Basis == sortkey.None && !key.ByCommit:
			why = "it has neither an integer key nor a creation time"
		case key.Coarse && !key.ByCommit:
			why = key.Name + " has only whole seconds"
		case seen.Tied:
			why = "nothing orders some delivered events of one aggregate"
		}
		if entry := r.entryOf(name); why != "" && !said[entry] {
			said[entry] = true
			found.addIf(true, key.Fix, "the rows of %s cannot be put in order: %s. %s", name, why, consequence)
		}
	}
	return found
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// arbitraryOrder returns a value for OUTBOXD_SNAPSHOT_ORDER_BY that keeps the known order and breaks ties by the id.
func (r *recoverer) arbitraryOrder(g *gap) string {
	quote := `"`
	if r.cfg.Source.MySQL() {
		quote = "`"
	}
	var orders []string
	for _, t := range g.tables {
		columns := components.CountedColumns(r.cfg)(t)
		by := slices.DeleteFunc([]string{columns.Created, columns.ID}, func(name string) bool { return name == "" })
		for i, name := range by {
			if !plainName.MatchString(name) {
				by[i] = quote + strings.ReplaceAll(name, quote, quote+quote) + quote
			}
		}
		if len(by) > 0 && !slices.Contains(orders, strings.Join(by, ", ")) {
			orders = append(orders, strings.Join(by, ", "))
		}
	}
	order := "1" // a constant suits tables with different columns, and the source appends each one's key
	if len(orders) == 1 {
		order = orders[0]
	}
	if current := r.cfg.Snapshot.OrderBy; current != "" {
		return current + ", " + order
	}
	return order
}
