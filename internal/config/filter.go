package config

import (
	"slices"

	"github.com/outboxd/outboxd/fault"
)

// Filter selects the rows that are events, for a table that also has other rows. A row is an event if its column By
// matches the pattern Regex. A Filter without By has no effect.
type Filter struct{ By, Regex string }

// Filters reports whether some table has rows that are not events.
func (c *Config) Filters() bool {
	// A table with an alias has its filter in TableOverrides. c.Filter applies to the other tables, and to events that
	// are written as Postgres logical messages.
	hasPlainTable := slices.ContainsFunc(c.Tables, func(t Table) bool { return t.Alias == "" })
	if c.Filter.By != "" && (hasPlainTable || c.Postgres.MessagePrefix != "") {
		return true
	}
	// After WithTable, some overrides belong to tables that are no longer listed.
	return slices.ContainsFunc(c.TableOverrides, func(t TableOverride) bool {
		return t.Filter.By != "" && slices.Contains(c.Tables, t.Table)
	})
}

const filterConflict = "cannot be used with OUTBOXD_FILTER_BY or a preset that sets it, because it would also change the rows that are not events"

// RefuseFilter returns an error if a table has a filter. A command that deletes or updates delivered rows calls it.
func (c *Config) RefuseFilter(command string) error {
	if !c.Filters() {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, command+" "+filterConflict,
		fault.Risk("Nothing was changed."),
		fault.Do("Let the application remove its own rows."))
}

// checkFilters reports a filter that is incomplete, or that is combined with purging or marking.
func (l *loader) checkFilters() {
	check := func(prefix string, f Filter) {
		if f.By != "" && f.Regex == "" {
			l.reject(prefix+"FILTER_REGEX", "is required by "+prefix+"FILTER_BY", "an RE2 pattern")
		}
	}
	check(Prefix, l.c.Filter)
	for i := range l.c.TableOverrides {
		t := &l.c.TableOverrides[i]
		check(t.Table.VariablePrefix(), t.Filter)
	}

	// A preset may supply an unused pattern. That needs no warning.
	if regex, ok := l.settings[Prefix+"FILTER_REGEX"]; ok && !regex.fromPreset() && !l.c.Filters() {
		l.warn(regex.name, "has no effect without OUTBOXD_FILTER_BY")
	}

	for _, name := range []string{purgeAfter, markDelivered} {
		if l.isSet(name) && l.c.Filters() {
			l.reject(name, filterConflict, "unset")
		}
	}
}
