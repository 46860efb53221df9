package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Check tries what a run needs without changing anything or taking the lease;
// it is safe beside a running instance.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	var all preflight.Results
	conn, err := s.connect(ctx, leaseParams())
	if err == nil {
		defer closeConn(conn)
		err = s.mustBeDirect(ctx, conn)
	}
	if !all.Add("pg.reachable", "connected and logged in", err) {
		return all
	}
	if !all.Add("pg.wal_level", "logical", s.examineServer(ctx, conn)) || !all.Add("pg.tables", "they exist and fit", s.examineTables(ctx, conn)) {
		return all
	}
	heirs, err := s.heirs(ctx, conn)
	if err != nil {
		all.Add("pg.inheritance", "", err)
	}
	for _, h := range heirs {
		found, _, fix := h.tell()
		all = append(all, preflight.Result{Status: preflight.Warn, ID: "pg.inheritance", Found: found, Fix: []string{fix}})
	}
	if s.attachRisk {
		all = append(all, preflight.Result{Status: preflight.Warn, ID: "pg.partitions", Found: attachRiskFound, Fix: []string{attachRiskFix}})
	}
	if s.delaysCommits {
		all = append(all, preflight.Result{Status: preflight.Warn, ID: "pg.synchronous_standbys", Found: standbyFound, Fix: []string{standbyFix}})
	}
	all.Add("pg.replication", "the role may replicate", s.mayReplicate(ctx, conn))
	found, err := s.checkPublication(ctx, conn)
	all.Add("pg.publication", found, err)
	found, err = s.checkSlot(ctx, conn)
	all.Add("pg.slot", found, err)
	return append(all, s.checkPatroni(ctx, conn)...)
}

// CheckFirst tries what a first start decides by, as safely, in the order of Begin.
func (s *Source) CheckFirst(ctx context.Context, first source.First) []preflight.Result {
	var all preflight.Results
	const id = "pg.first_start"
	conn, err := s.connect(ctx, nil)
	if err != nil {
		all.Add(id, "", err)
		return all
	}
	defer closeConn(conn)
	st, err := s.slot(ctx, conn)
	if err == nil {
		err = s.mustBeWhole(ctx, conn)
	}
	if err == nil && st == nil && first.Mode != source.StartResume {
		err = s.mustBeNew(ctx, conn)
	}
	if err == nil && st != nil {
		err = s.ours(st, conn.Config().Database)
	}
	switch {
	case err != nil:
		all.Add(id, "", err)
	case st != nil && first.Mode == source.StartSnapshot:
		_, err = s.begunAlready(st, first)
		all.Add(id, "", err)
	case st != nil:
		all.Add(id, fmt.Sprintf("it goes on from the place of slot %q", s.cfg.Slot), s.orphaned(st, first))
	case first.Mode == source.StartResume:
		all.Add(id, "", s.nothingToResume())
	case first.Mode == source.StartSnapshot:
		all.Add("pg.select", "the role may read the tables", s.mayRead(ctx, conn))
	case first.Mode == source.StartAuto && all.Add("pg.select", "the role may look whether the tables are empty", s.mayRead(ctx, conn)):
		all.Add(id, "the tables are empty, so there is nothing to choose", s.mustBeEmpty(ctx, conn))
	}
	return all
}

func (s *Source) checkPublication(ctx context.Context, conn *pgx.Conn) (string, error) {
	st, err := s.slot(ctx, conn)
	if err != nil {
		return "", err
	}
	p, err := s.publication(ctx, conn)
	switch {
	case err != nil:
		return "", err
	case p == nil && st != nil:
		return "", s.slotNeedsPublication(ctx, conn, st)
	case p == nil && s.cfg.AutoSetup:
		return fmt.Sprintf("%q is absent; run will create it", s.cfg.Publication), s.mayPublish(ctx, conn)
	case p == nil:
		return "", s.setupNeeded("publication", s.cfg.Publication, s.publicationSQL(s.tables))
	case len(p.parted) > 0:
		return "", s.throughRoot(p)
	case s.lacks(p) != "":
		return "", fault.Config(fault.CodeNameTaken,
			fmt.Sprintf("if it is this connector's and the table is new in OUTBOXD_TABLES: %s, which the next start does by itself where it may; else set another OUTBOXD_NAME or OUTBOXD_POSTGRES_PUBLICATION", s.mend(p)), nil,
			"publication %q carries no %s", s.cfg.Publication, s.lacks(p))
	}
	return fmt.Sprintf("%q carries the outbox tables", s.cfg.Publication), nil
}

// mayPublish judges the rights that CREATE PUBLICATION needs.
func (s *Source) mayPublish(ctx context.Context, conn *pgx.Conn) error {
	for _, t := range s.tables {
		var ok bool
		err := conn.QueryRow(ctx, `SELECT has_database_privilege(current_database(), 'CREATE') AND pg_has_role(c.relowner, 'USAGE')
			FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relname = $2`, t.Schema, t.Name).Scan(&ok)
		if err != nil {
			return s.explain(fmt.Errorf("look at the rights on %s: %w", t, err))
		}
		if !ok {
			return fault.Config(fault.CodeGrantMissing, "as the owner of the tables, with CREATE on the database: "+s.publicationSQL(s.tables), nil,
				"role %q may not create publication %q: it must own %s and have CREATE on the database", conn.Config().User, s.cfg.Publication, t)
		}
	}
	return nil
}

func (s *Source) checkSlot(ctx context.Context, conn *pgx.Conn) (string, error) {
	st, err := s.slot(ctx, conn)
	switch {
	case err != nil:
		return "", err
	case st == nil && s.cfg.AutoSetup:
		return fmt.Sprintf("%q is absent; a first start makes it", s.cfg.Slot), s.slotIsFree(ctx, conn)
	case st == nil:
		return "", s.setupNeeded("slot", s.cfg.Slot, s.slotSQL())
	case st.lost && st.database == conn.Config().Database:
		return "", s.slotLost(st, nil)
	}
	if err := s.ours(st, conn.Config().Database); err != nil {
		return "", err
	}
	return fmt.Sprintf("%q is there, confirmed at %s", s.cfg.Slot, st.confirmed), nil
}

// slotIsFree looks whether the server can give one more slot.
func (s *Source) slotIsFree(ctx context.Context, conn *pgx.Conn) error {
	var taken, most int
	if err := conn.QueryRow(ctx, "SELECT count(*), current_setting('max_replication_slots')::int FROM pg_replication_slots").Scan(&taken, &most); err != nil {
		return s.explain(fmt.Errorf("count the replication slots: %w", err))
	}
	if taken < most {
		return nil
	}
	return fault.Config(fault.CodeServerSetting,
		fmt.Sprintf("ALTER SYSTEM SET max_replication_slots = %d, then restart the server; or drop a slot whose reader is gone for good, not just stopped (SELECT slot_name FROM pg_replication_slots WHERE NOT active)", most+10), nil,
		"no replication slot is free: max_replication_slots is %d", most)
}

func (s *Source) setupNeeded(what, name, statement string) error {
	return fault.Config(fault.CodeSetupNeeded, statement, nil, "%s %q does not exist and OUTBOXD_AUTO_SETUP is false", what, name)
}

// Statements is the SQL that Setup runs. It needs no connection and no rights.
// A bare table name stays as it was configured.
func (s *Source) Statements() []string {
	return []string{s.publicationSQL(s.cfg.Tables)}
}

// Setup makes the publication if it is absent, and reports whether it did.
// The slot belongs to the first start: it pins the log from its creation on.
func (s *Source) Setup(ctx context.Context) (made bool, err error) {
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return false, err
	}
	defer closeConn(conn)
	if err := s.examine(ctx, conn); err != nil {
		return false, err
	}
	before, err := s.publication(ctx, conn)
	if err != nil {
		return false, err
	}
	st, err := s.slot(ctx, conn)
	if err != nil {
		return false, err
	}
	if err := s.slotNeedsPublication(ctx, conn, st); err != nil {
		return false, err
	}
	_, err = s.ensurePublication(ctx, conn)
	return err == nil && before == nil, err
}
