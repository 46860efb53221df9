package routing

import (
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// A defaultPart is the topic or the key, as far as the table's columns decide it.
type defaultPart struct {
	name     string // topic or key
	role     string // of the column
	variable string // that names the column
	column   string // that the table has now, or ""
	fallback string // what serves without the column
}

// refuseMigration implements evidence.Today.RefuseMigration.
func refuseMigration(c *config.Config, m evidence.Migration) error {
	t := m.Table
	if !m.HasEvents && c.IsTenant(t.String()) { // a new tenant's table is often built by running every migration in turn
		return nil
	}
	mapping, _ := Describe(c, t) // it has defaults, so it is usable
	var parts []defaultPart
	if m.Topic {
		parts = append(parts, defaultPart{"topic", "aggregate type", "COLUMN_AGGREGATE_TYPE", mapping.AggregateType, "the table's name"})
	}
	if m.Key {
		parts = append(parts, defaultPart{"key", "aggregate id", "COLUMN_AGGREGATE_ID", mapping.AggregateID, "the event id"})
	}

	_, prefix := c.EventOf(t.Schema, t.Name)
	var names []string
	var fix fault.Advice
	for _, part := range parts {
		names = append(names, part.name)
		fix = fault.Join(fix, part.advice(t, prefix))
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, fmt.Sprintf("a migration of table %s would change the %s of its events", t, strings.Join(names, " and the ")),
		fault.Advice{Details: fix.Details},
		fault.Risk("Nothing is lost: the events from the migration on wait in the log."),
		forTableAlone(c, t, prefix, fix.Fix.Advice()),
		fault.Do("Then restart every instance."))
}

// advice says what has happened to the column, and names the setting that keeps the part and the one that changes it.
func (p defaultPart) advice(t *source.Table, prefix string) fault.Advice {
	variable := prefix + p.variable
	without := cmdline.Setting(variable, config.None)
	if p.column != "" {
		return fault.Join(
			fault.Detail("The table has gained the column %q, which would replace %s in the %s.", p.column, p.fallback, p.name),
			fault.Do("To keep the %s, set %s.", p.name, without),
			fault.Do("To change the %s, once the consumers are ready for that, set %s.", p.name, cmdline.Setting(variable, p.column)))
	}
	columns := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		columns[i] = c.Name
	}
	return fault.Join(
		fault.Detail("The table has lost its %s column, which %s would replace in the %s.", p.role, p.fallback, p.name),
		fault.Do("To keep the %s, set %s to the column that has the %s now (%s).", p.name, variable, p.role, strings.Join(columns, ", ")),
		fault.Do("To change the %s, once the consumers are ready for that, set %s.", p.name, without))
}

// forTableAlone adapts a fix whose variables, which begin with prefix, would change the events of other tables too.
func forTableAlone(c *config.Config, t *source.Table, prefix string, fix fault.Advice) fault.Advice {
	switch {
	case c.IsTenant(t.String()):
		return TenantAdvice(c, t, fix)
	case !sharesSettings(c, prefix):
		return fix
	}
	own := config.Table{Schema: t.Schema, Name: t.Name, Alias: aliasFor(t)}
	return fault.Join(
		fault.Do("The other tables share this one's settings, so give it its own: write %s= before its name in OUTBOXD_TABLES.", own.Alias),
		fix.Map(strings.NewReplacer(prefix, own.VariablePrefix()).Replace))
}
