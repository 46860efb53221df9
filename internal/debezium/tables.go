package debezium

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// A table is an outbox table: one that the connector captures, and whose records pass through a router.
type table struct {
	name  string // schema.table
	route route
	alias string // for per-table variables; "": all tables have the same route
}

// outboxTables returns the captured tables whose rows the connector publishes as events.
func (tr *translator) outboxTables(chain []step) []table {
	option := tr.tableListOption()
	captured := tr.capturedTables(option)

	var tables []table
	var unrouted []string
	for _, name := range captured {
		r := tr.trace(chain, name)
		whyUnneeded := tr.capture.auxiliaryUse(name, r)
		switch {
		case whyUnneeded != "" && len(captured) > 1: // a connector's only table is never omitted for that
			tr.warnf(option, "%s is omitted: %s, and the table is no longer needed", name, whyUnneeded)
		case r.filtered:
			tr.capture.filtered = append(tr.capture.filtered, name)
			tr.warnf(option, "%s is omitted: the connector's filter drops all its records", name)
		case !r.isRouted():
			unrouted = append(unrouted, name)
		default:
			tables = append(tables, table{name: name, route: r})
		}
	}

	switch {
	case len(unrouted) > 0:
		outboxes := cmp.Or(strings.Join(tableNames(tables), ","), "SCHEMA.TABLE")
		tr.rejectf(option, "has tables that do not go through the router (%s): keep a separate connector for them, with its own slot or server ID, and pass %s",
			strings.Join(unrouted, ", "), setFlag(option, outboxes))
	case len(tables) == 0:
		tr.rejectf(option, "has no outbox table: pass %s", setFlag(option, "SCHEMA.TABLE"))
	}
	assignAliases(tables)
	return tables
}

func tableNames(tables []table) []string {
	names := make([]string, len(tables))
	for n, t := range tables {
		names[n] = t.name
	}
	return names
}

// capturedTables returns the names that the table list matches.
func (tr *translator) capturedTables(option string) (names []string) {
	if !tr.has(option) {
		tr.rejectf(option, "is not set, so the connector captures every table: name the outbox tables with %s", setFlag(option, "SCHEMA.TABLE"))
	}
	patterns := tr.takeList(option)
	if tr.unresolved[option] { // the list has a placeholder, so its tables are unknown
		return nil
	}

	for _, pattern := range patterns {
		matches, ok := tr.capture.expandTablePattern(pattern)
		if tr.tooManyTables(len(matches)) {
			return nil
		}
		switch {
		case !ok:
			tr.rejectf(option, "has the pattern %q, which outboxd cannot match in the same way: list the tables and their schemas with %s, where .* stands for any part of a name, provided that no schema filter narrows it and, on Postgres, the rest has no capitals", pattern, setFlag(option, "SCHEMA.TABLE,SCHEMA.TABLE"))
		case len(matches) > 1:
			tr.warnf(option, "the pattern %q is expanded to %s: remove the tables that do not exist from OUTBOXD_TABLES", pattern, strings.Join(matches, ", "))
		}

		for _, name := range matches {
			if filter := tr.capture.excludedBy(name); filter != "" {
				tr.warnf(option, "%s is omitted: %s excludes it", name, filter)
			} else if !slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(name, other) }) {
				names = append(names, name)
			}
		}
	}
	return names
}

// assignAliases gives each table an alias, unless all have the same route. If the second table is shop.Outbox, its
// alias is outbox_2, and its variables start with OUTBOXD_TABLE_OUTBOX_2_.
func assignAliases(tables []table) {
	routesDiffer := slices.ContainsFunc(tables, func(t table) bool {
		return !reflect.DeepEqual(t.route, tables[0].route)
	})
	if !routesDiffer {
		return
	}
	for n := range tables {
		_, short, _ := strings.Cut(tables[n].name, ".")
		alias := notInVariable.ReplaceAllString(strings.ToUpper(short), "_")
		tables[n].alias = strings.ToLower(fmt.Sprintf("%.32s_%d", alias, n+1))
	}
}

// importTables sets OUTBOXD_TABLES.
func (tr *translator) importTables(tables []table) {
	option := tr.tableListOption()
	if tr.unresolved[option] { // the placeholder is passed on
		tr.copyOption("TABLES", option, "")
		return
	}

	list := tableNames(tables)
	for n, t := range tables {
		if lower := strings.ToLower(t.name); lower != t.name {
			tr.warnf(option, "the connector matches %s in any case, but outboxd does not: if the table is %s, pass that name with --set", t.name, lower)
			// On Postgres, a name keeps its capitals only in quotes.
			if tr.result.Kind == "postgres" {
				schema, name, _ := strings.Cut(strings.ReplaceAll(t.name, "*", tenant.Wildcard), ".")
				list[n] = tenant.Quote(source.TableName{Schema: schema, Name: name})
			}
		}
		if t.alias != "" {
			list[n] = t.alias + "=" + list[n]
		}
	}
	tr.set("TABLES", strings.Join(list, ","), option)
}
