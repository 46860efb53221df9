package mysql

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Check tries what a run needs without changing anything or taking the lease;
// it is safe beside a running instance.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	var all preflight.Results
	add := func(id, found string, err error) bool {
		ok := all.Add(id, found, err)
		if fix := retriedErrorFix(err); fix != "" && len(all[len(all)-1].Fix) == 0 {
			all[len(all)-1].Fix = []string{fix}
		}
		return ok
	}
	q, err := s.Connect(ctx)
	if !add("mysql.reachable", "connected and logged in", err) {
		return all
	}
	defer q.Disconnect()
	if !add("mysql.binlog", "rows are logged", s.examineServer(ctx, q)) || !add("mysql.tables", "they exist and fit", s.examineTables(ctx, q)) ||
		!add("mysql.replication", "the account may replicate", s.CheckReplication(ctx)) {
		return all
	}
	r := preflight.Result{Status: preflight.OK, ID: "mysql.row_metadata", Found: "the log names its columns"}
	if s.server.RowMetadata != "FULL" {
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("binlog_row_metadata is %q: after a change of an outbox table, rows written before it can't be read", s.server.RowMetadata)
		r.Fix = []string{s.server.SetVariable("binlog_row_metadata", "FULL")}
	}
	all = append(all, r)
	r = preflight.Result{Status: preflight.OK, ID: "mysql.row_image", Found: "the log holds all columns of a row"}
	if !s.server.LogsFullRows() {
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("binlog_row_image is %q: a column that an INSERT does not name is not in the log", s.server.RowImage)
		r.Fix = []string{s.server.SetVariable("binlog_row_image", "FULL")}
	}
	all = append(all, r)
	r = preflight.Result{Status: preflight.OK, ID: "mysql.replica", Found: "the log holds all that the server writes"}
	if s.server.SkipsReplicated {
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("the server is a replica, and what it applies is not in its log (%s is off): only what is written here is published", s.server.LogUpdatesVariable())
		r.Fix = []string{"name the primary in OUTBOXD_SOURCE_URL", s.server.LogUpdatesVariable() + " = ON in this server's configuration, and a restart"}
	}
	all = append(all, r)
	r = preflight.Result{Status: preflight.OK, ID: "mysql.gtid", Found: "GTIDs are on"}
	if !s.server.GTIDMode {
		r.Status, r.Found = preflight.Warn, "gtid_mode is not ON: the place is file and position, which no other server knows after a failover"
		r.Fix = gtidSteps(&s.server)
	}
	all = append(all, r, s.checkRetention(ctx, q), s.checkSync(ctx, q))
	return append(all, s.checkCluster()...)
}

// CheckFirst tries what a first start decides by, as safely.
func (s *Source) CheckFirst(ctx context.Context, first source.First) []preflight.Result {
	var all preflight.Results
	const id = "mysql.first_start"
	q, err := s.Connect(ctx)
	if err == nil {
		defer q.Disconnect()
		_, err = s.Template(q)
	}
	switch {
	case err != nil:
		all.Add(id, "", err)
	case first.Mode == source.StartResume:
		all.Add(id, "", nothingToResumeError())
	case first.Mode == source.StartAuto:
		all.Add(id, "the tables are empty, so there is nothing to choose", s.mustBeEmpty(ctx, q, ""))
	}
	return all
}

// gtidSteps are the statements that turn GTIDs on while the server runs.
func gtidSteps(v *Server) []string {
	steps := []string{v.SetVariable("enforce_gtid_consistency", "ON")}
	for _, mode := range []string{"OFF_PERMISSIVE", "ON_PERMISSIVE"} {
		steps = append(steps, v.SetVariable("gtid_mode", mode))
	}
	return append(steps, "wait until no transaction without a GTID is left, on the replicas too (SHOW STATUS LIKE 'Ongoing_anonymous_transaction_count' is 0)", v.SetVariable("gtid_mode", "ON"))
}

// Statements is the SQL that Setup runs: none, the log is there already.
func (s *Source) Statements() []string { return nil }

// Setup makes nothing: the binary log needs no preparation.
func (s *Source) Setup(ctx context.Context) (bool, error) {
	q, err := s.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	return false, s.examine(ctx, q)
}
