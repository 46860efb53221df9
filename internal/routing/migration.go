package routing

import (
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// RefuseMigration returns the fault for the first of the tables whose next event would stop the connector, or nil.
func RefuseMigration(c *config.Config, tables ...*source.Table) error {
	router, err := NewRouter(c)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if refusal := router.RefuseMigration(t); refusal != nil {
			return withMigrationAdvice(c, t, refusal)
		}
	}
	return nil
}

// withMigrationAdvice adapts the router's fix to the tables that share t's settings.
func withMigrationAdvice(c *config.Config, t *source.Table, refusal *fault.Error) error {
	_, prefix := c.EventOf(t.Schema, t.Name)
	refusal.SetFix(forTableAlone(c, t, prefix, refusal.Fix.Advice()), fault.Do("Then restart every instance."))
	return refusal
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
