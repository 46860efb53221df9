package provision

import (
	"cmp"
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// EnsurePublication creates the publication if necessary and verifies that it covers the tables. It must precede the
// creation of the slot.
func (p Provisioner) EnsurePublication(ctx context.Context) (pub *catalog.Publication, created bool, err error) {
	pub, err = p.DB.ReadPublication(ctx, p.Tables)
	if err != nil {
		return nil, false, err
	}
	created = pub == nil
	if created {
		if err := p.createPublication(ctx); err != nil {
			return nil, false, err
		}
		pub, err = p.DB.ReadPublication(ctx, p.Tables)
		if err != nil {
			return nil, false, err
		}
	}

	if pub == nil {
		return nil, false, fmt.Errorf("publication %q was dropped right after it was created", p.DB.Publication)
	}
	if err := rejectExcluded(pub, p.Tables); err != nil {
		return nil, false, err
	}
	switch {
	case len(pub.ByPartition) > 0:
		return nil, false, p.notViaRootError(pub)
	case pub.Missing(p.Tables) != "" && p.DB.Temporary: // this publication is nobody else's, and the next start replaces it
		return nil, false, fmt.Errorf("%s was dropped while its publication was being created", pub.Missing(p.Tables))
	case pub.Missing(p.Tables) != "":
		return nil, false, fault.Config(fault.CodeNameTaken,
			"Set another OUTBOXD_NAME or OUTBOXD_POSTGRES_PUBLICATION.", nil,
			"publication %q does not include %s (its tables: %s)",
			pub.Name, pub.Missing(p.Tables), pgsql.Join(pub.Tables, ", "))
	}
	return pub, created, nil
}

func (p Provisioner) createPublication(ctx context.Context) error {
	name := p.DB.Publication
	statement, err := p.DB.PlanPublication(ctx, p.Tables)
	if err != nil {
		return err
	}
	if !p.AutoSetup {
		// The slot is created after the publication, so it is missing too.
		return setupNeeded("publication", name, statement, p.DB.CreateSlotSQL())
	}
	_, err = p.DB.Exec(ctx, statement)
	// With patterns, the statement may need a superuser. Fall back to naming the current tables, which their owner may.
	if client.PermissionDenied(err) && p.DB.Tenants != nil {
		_, err = p.DB.Exec(ctx, p.DB.CreateListPublicationSQL(p.Tables))
	}
	if client.PermissionDenied(err) {
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			fmt.Sprintf("role %q may not create publication %q", p.DB.Role(), name), p.asCreator(statement))
	}
	if err != nil {
		return client.Wrap(err, "create publication %q", name)
	}
	p.Log.Info("publication created", zap.String("publication", name))
	return p.handOverPublication(ctx)
}

// handOverPublication gives a new publication to the owner of its tables, if the session's role is only a member of the
// owning role. The session's role keeps its rights through that membership.
//
// Such a login role may be replaced, as Vault does. If it owned the publication, that would then need a new owner, and
// outboxd could not tell this change of the publication from one that omits rows.
func (p Provisioner) handOverPublication(ctx context.Context) error {
	// owner is "" unless all tables have the same owner, who can own a publication and does not own this one yet. A
	// superuser keeps the publication.
	var owner string
	err := p.DB.QueryRow(ctx, `
		SELECT CASE WHEN count(DISTINCT c.relowner) = 1 AND bool_and(
		              c.relowner <> p.pubowner AND NOT r.rolsuper
		              AND has_database_privilege(c.relowner, current_database(), 'CREATE'))
		            THEN min(pg_get_userbyid(c.relowner)::text) ELSE '' END
		FROM pg_publication p JOIN pg_roles r ON r.oid = p.pubowner
		JOIN pg_publication_rel pr ON pr.prpubid = p.oid JOIN pg_class c ON c.oid = pr.prrelid
		WHERE p.pubname = $1`, p.DB.Publication).Scan(&owner)
	if err != nil {
		return client.Wrap(err, "find the owner of the outbox tables")
	}
	if owner == "" {
		return nil
	}

	_, err = p.DB.Exec(ctx, "ALTER PUBLICATION "+pgsql.Quote(p.DB.Publication)+" OWNER TO "+pgsql.Quote(owner))
	switch {
	case client.PermissionDenied(err): // a membership without the SET option
		return nil
	case err != nil:
		return client.Wrap(err, "change the owner of publication %q", p.DB.Publication)
	}
	p.Log.Info("publication given to the owner of its tables", zap.String("publication", p.DB.Publication),
		zap.String("owner", owner))
	return nil
}

// asCreator returns the step that runs statement, which creates the publication, and says who must. With
// tenants it may publish all tables, which takes a superuser.
func (p Provisioner) asCreator(statement string) fault.Advice {
	if p.DB.Tenants != nil {
		return fault.SQL("As a superuser:", statement)
	}
	return fault.SQL("As the owner of the tables, with CREATE on the database:", statement)
}

// RejectSlotWithoutPublication fails if the slot exists but the publication does not. Creating it now would not help:
// PostgreSQL 18 skips the rows committed in between with only a warning, and older versions fail to decode them.
func (p Provisioner) RejectSlotWithoutPublication(ctx context.Context, slot *catalog.Slot) error {
	if slot == nil {
		return nil
	}
	pub, err := p.DB.ReadPublication(ctx, p.Tables)
	if err != nil {
		return err
	}
	if pub != nil {
		return nil
	}

	if err := validate.SlotUsable(p.DB.Objects, slot, p.DB.Database()); err != nil {
		return err
	}
	other, err := p.DB.LikelyPublication(ctx, p.Tables)
	if err != nil {
		return err
	}
	if other != "" {
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("slot %q exists and publication %q does not, but publication %q does", p.DB.Slot, p.DB.Publication, other),
			fault.Do("If the slot belongs with that publication, set %s to continue without loss.", cmdline.Setting("OUTBOXD_POSTGRES_PUBLICATION", other)),
			fixes.Recover("Otherwise check OUTBOXD_POSTGRES_SLOT, and if that is correct, run"))
	}
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
		fmt.Sprintf("slot %q exists without publication %q, and a slot cannot use a publication that is newer than itself", p.DB.Slot, p.DB.Publication),
		fixes.CheckNamesAndRecover)
}

// CheckPublication describes the publication's state for `outboxd check`. Only the checkpoint shows whether a table
// that the publication lacks is a new one, so admin.Checker.CheckResume has the last word on that.
func (p Provisioner) CheckPublication(ctx context.Context) (string, error) {
	slot, err := p.DB.ReadSlot(ctx)
	if err != nil {
		return "", err
	}
	name := p.DB.Publication
	pub, err := p.DB.ReadPublication(ctx, p.Tables)
	switch {
	case err != nil:
		return "", err
	case pub == nil && slot != nil:
		return "", p.RejectSlotWithoutPublication(ctx, slot)
	case pub == nil && p.AutoSetup:
		return fmt.Sprintf("%q is absent; the first start will create it", name), p.checkCreatePrivileges(ctx)
	case pub == nil:
		statement, err := p.DB.PlanPublication(ctx, p.Tables)
		return "", cmp.Or(err, setupNeeded("publication", name, statement))
	case len(pub.ByPartition) > 0:
		return "", p.notViaRootError(pub)
	case slot != nil && p.lacksOnlyTenants(pub):
		return fmt.Sprintf("%q does not include the newest tenants yet", name), nil // the check of the tenants reports any obstacle
	case pub.RejectKeyless(p.Tables) != nil:
		return "", pub.RejectKeyless(p.Tables)
	case pub.Missing(p.Tables) != "":
		return "", fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
			fmt.Sprintf("publication %q does not include %s", name, pub.Missing(p.Tables)),
			fault.SQL("If it is this connector's and the table is new in OUTBOXD_TABLES, run this, as the next start does if it is allowed to:", pub.RepairSQL(p.Tables)),
			fault.Do("Otherwise set another OUTBOXD_NAME or OUTBOXD_POSTGRES_PUBLICATION."))
	}
	return fmt.Sprintf("%q includes the outbox tables", name), nil
}

// lacksOnlyTenants reports whether pub lacks some tenants, but none of the tables that are configured by name.
func (p Provisioner) lacksOnlyTenants(pub *catalog.Publication) bool {
	return pub.Missing(p.Tables) != "" && pub.Missing(session.WithoutTenants(p.DB, p.Tables)) == ""
}

func (p Provisioner) checkCreatePrivileges(ctx context.Context) error {
	statement, err := p.DB.PlanPublication(ctx, p.Tables)
	if err != nil {
		return err
	}
	for _, t := range p.Tables {
		ok, err := p.DB.CanPublish(ctx, t)
		if err != nil {
			return err
		}
		if !ok {
			return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
				fmt.Sprintf("role %q may not create publication %q: it must own %s and have CREATE on the database", p.DB.Role(), p.DB.Publication, t),
				p.asCreator(statement))
		}
	}
	return nil
}

// AddToPublication adds the given tables to the publication if it lacks them.
func (p Provisioner) AddToPublication(ctx context.Context, added []pgsql.Table) error {
	pub, err := p.DB.ReadPublication(ctx, p.Tables)
	if err != nil {
		return err
	}
	// If the publication was dropped, there is nothing to alter, and the caller finds that out later.
	if pub == nil || pub.Missing(added) == "" {
		return nil
	}
	if err := p.requireAlterable(pub, added); err != nil {
		return err
	}

	statement := pub.RepairSQL(added)
	_, err = p.DB.Exec(ctx, statement)
	if client.PermissionDenied(err) {
		return p.mayNotAddError(pub, added, err)
	}
	if err != nil {
		return client.Wrap(err, "alter publication %q", pub.Name)
	}
	p.Log.Info("publication altered", zap.String("publication", pub.Name), zap.String("statement", statement))
	return nil
}

// AddNewTables adds the tables that the publication lacks, as the next start would. It leaves a publication alone that
// has none of the tables, because that may be another application's.
func (p Provisioner) AddNewTables(ctx context.Context) error {
	pub, err := p.DB.ReadPublication(ctx, p.Tables)
	if err != nil || pub == nil {
		return err
	}
	if !pub.Inserts || len(pub.Unlisted(p.Tables)) == len(p.Tables) {
		return nil
	}
	return p.AddToPublication(ctx, p.Tables)
}

// CheckAddition predicts AddToPublication. found is "" if that has nothing to do.
func (p Provisioner) CheckAddition(ctx context.Context, added []pgsql.Table) (found string, _ error) {
	pub, err := p.DB.ReadPublication(ctx, p.Tables)
	if err != nil || pub == nil || pub.Missing(added) == "" {
		return "", err
	}
	if err := p.requireAlterable(pub, added); err != nil {
		return "", err
	}
	allowed, err := p.DB.CanAlterPublication(ctx, pub.Unlisted(added))
	if err != nil {
		return "", err
	}
	if !allowed {
		return "", p.mayNotAddError(pub, added, nil)
	}
	return fmt.Sprintf("%q does not include %s yet; the next start adds it", pub.Name, pub.Missing(added)), nil
}

// RequirePublishable checks that the publication has t, or that this connector can add it. pub is nil if the
// publication does not exist yet.
func (p Provisioner) RequirePublishable(ctx context.Context, pub *catalog.Publication, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if pub == nil || pub.Includes(t) {
		return nil
	}
	if err := cmp.Or(pub.RejectKeyless(one), rejectExcluded(pub, one)); err != nil {
		return err
	}
	allowed, err := p.DB.CanAlterPublication(ctx, one)
	if err != nil {
		return err
	}
	if allowed && p.AutoSetup {
		return nil
	}
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
		fmt.Sprintf("publication %q does not include %s, and outboxd may not add it", pub.Name, t),
		fixes.AsOwner(pub.RepairSQL(one)))
}

// requireAlterable returns a fault if adding tables to pub is left to the operator, whatever the role's privileges.
func (p Provisioner) requireAlterable(pub *catalog.Publication, added []pgsql.Table) error {
	if len(pub.ByPartition) > 0 { // adding the table would not help
		return p.notViaRootError(pub)
	}
	if err := cmp.Or(pub.RejectKeyless(added), rejectExcluded(pub, added)); err != nil {
		return err
	}
	if !p.AutoSetup {
		return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil,
			fmt.Sprintf("publication %q does not include %s, and OUTBOXD_AUTO_SETUP is false", pub.Name, pub.Missing(added)),
			fault.SQL("", pub.RepairSQL(added)))
	}
	return nil
}

func (p Provisioner) mayNotAddError(pub *catalog.Publication, added []pgsql.Table, cause error) error {
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, cause,
		fmt.Sprintf("publication %q does not include %s, and role %q may not add it", pub.Name, pub.Missing(added), p.DB.Role()),
		fixes.AsOwner(pub.RepairSQL(added)))
}

// notViaRootError rejects a publication without publish_via_partition_root. Changing that is left to the operator,
// because it invalidates a saved checkpoint.
func (p Provisioner) notViaRootError(pub *catalog.Publication) error {
	return fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
		fmt.Sprintf("publication %q publishes the rows of table %s under the names of its partitions", pub.Name, pub.ByPartition[0]),
		fault.SQL("", pub.RepairSQL(p.Tables)),
		fault.Do("If slot %q exists, rows committed before that are not read: compare the table with Kafka.", p.DB.Slot),
		fault.Run("If a checkpoint exists, do this with the previous OUTBOXD_TABLES, and run:", "outboxd checkpoint set --to slot"),
		fault.Do("Then add the table."),
		fault.Do("Or, if the publication belongs to another application, set another OUTBOXD_NAME."))
}

// rejectExcluded returns a fault if the EXCEPT clause of pub keeps one of tables out. That is someone's decision, so
// outboxd does not undo it even if it may.
func rejectExcluded(pub *catalog.Publication, tables []pgsql.Table) error {
	unlisted := pub.Unlisted(tables)
	if len(pub.Excluded) == 0 || len(unlisted) == 0 {
		return nil
	}
	if err := pub.RejectKeyless(tables); err != nil {
		return err
	}
	return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil,
		fmt.Sprintf("publication %q excludes %s in its EXCEPT clause", pub.Name, unlisted[0]),
		fault.SQL("As a superuser:", pub.RepairSQL(tables)))
}

// CheckRepairPrivileges returns a fault if the role may not do what RepairPublication would, or if that is unsafe.
func (p Provisioner) CheckRepairPrivileges(ctx context.Context, pub *catalog.Publication) error {
	if pub == nil {
		return p.checkCreatePrivileges(ctx)
	}
	if err := pub.RejectKeyless(p.Tables); err != nil {
		return err
	}
	statements := pub.Repairs(p.Tables)
	if len(statements) == 0 {
		return nil
	}
	allowed, err := p.DB.CanAlterPublication(ctx, pub.Unlisted(p.Tables))
	if err != nil {
		return err
	}
	if allowed {
		return nil
	}
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
		fmt.Sprintf("publication %q does not publish the inserts into %s, and role %q may not alter it", pub.Name, pgsql.Join(p.Tables, ", "), p.DB.Role()),
		fault.SQL("As the owner of the publication and the tables:", statements...))
}

// RepairPublication creates the publication if pub is nil, or else makes it publish the inserts into all tables. It
// ignores AutoSetup.
func (p Provisioner) RepairPublication(ctx context.Context, pub *catalog.Publication) error {
	if pub == nil {
		p.AutoSetup = true // the operator has asked for the repair; p is a copy
		return p.createPublication(ctx)
	}
	for _, statement := range pub.Repairs(p.Tables) {
		if _, err := p.DB.Exec(ctx, statement); err != nil {
			return client.Wrap(err, "alter publication %q", pub.Name)
		}
		p.Log.Info("publication altered", zap.String("publication", pub.Name), zap.String("statement", statement))
	}
	return nil
}

// DropPublication drops db's publication if it exists.
func DropPublication(ctx context.Context, db *catalog.Conn) error {
	_, err := db.Exec(ctx, "DROP PUBLICATION IF EXISTS "+pgsql.Quote(db.Publication))
	return client.Wrap(err, "drop publication %q", db.Publication)
}
