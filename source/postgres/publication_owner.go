package postgres

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// handOverPublication gives a new publication to the owner of its tables, if the session's role is only a member of
// that role. Such a role may be replaced, as Vault does, and a later change of the owner could not be told from a
// change that omits rows. The role keeps its rights through its membership.
func (p provisioner) handOverPublication(ctx context.Context) error {
	var owner string
	err := p.db.QueryRow(ctx, `
		SELECT CASE WHEN count(DISTINCT c.relowner) = 1 AND bool_and(
		              c.relowner <> p.pubowner AND NOT r.rolsuper AND has_database_privilege(c.relowner, current_database(), 'CREATE'))
		            THEN min(pg_get_userbyid(c.relowner)::text) ELSE '' END
		FROM pg_publication p JOIN pg_roles r ON r.oid = p.pubowner
		JOIN pg_publication_rel pr ON pr.prpubid = p.oid JOIN pg_class c ON c.oid = pr.prrelid
		WHERE p.pubname = $1`, p.db.Publication).Scan(&owner)
	if err != nil || owner == "" {
		return client.Wrap(err, "find the owner of the outbox tables")
	}
	_, err = p.db.Exec(ctx, "ALTER PUBLICATION "+pgsql.Quote(p.db.Publication)+" OWNER TO "+pgsql.Quote(owner))
	switch {
	case client.PermissionDenied(err): // a membership without the SET option
		return nil
	case err != nil:
		return client.Wrap(err, "change the owner of publication %q", p.db.Publication)
	}
	p.log.Info("publication given to the owner of its tables", zap.String("publication", p.db.Publication), zap.String("owner", owner))
	return nil
}
