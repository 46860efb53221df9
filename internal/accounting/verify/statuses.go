package verify

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// statuses says why a row has no record. It implements compare.Statuses.
//
// Say that the tables have the rows 1 to 100, and Kafka lacks 50 and 100. Two kinds of evidence explain that:
//
//   - An evidence.Proof is the checkpoint and the log after its position. That log has row 100, which is thus pending.
//   - An evidence.Audit compares the listed rows with the tally. It shows that row 50 was never read, and so is
//     missing.
//
// It is used in this order:
//
//  1. newStatuses loads the checkpoint, with its tally.
//  2. The caller lists the rows of the tables and passes each to audit.AddRow.
//  3. prove loads the checkpoint again, and reads the log after it to find the events that are pending.
//  4. The comparison with Kafka calls Found or Absent for the rows.
//  5. complete adds to the report what the rows do not show.
type statuses struct {
	conn        Connector
	deadLetters *optionalDeadLetters
	cfg         *config.Config
	wait        time.Duration // Options.Wait
	today       evidence.Today
	allRows     bool // no option selects some of them

	firstLoadErr error           // why the checkpoint could not be loaded before the listing
	audit        *evidence.Audit // the listed rows, and the checkpoint from before the listing
	proof        *evidence.Proof // the checkpoint from after the listing, and the log that follows it

	losses    *evidence.Losses // nil until a row lacks its record
	lossesErr error

	resumability  resumability
	mayRecover    bool  // as in compare.Report
	mayBeReplaced bool  // the position cannot be used, and a replaced table would explain that
	listedInLog   int64 // listed rows that are among the proof's pending events
	anyUnread     bool  // a row is missing because the connector never read it
	deletedTopics []string
}

// resumability says whether the connector can resume from its checkpoint.
type resumability struct {
	state  resumeState
	reason string       // for the report; "" with canResume
	fault  *fault.Error // behind reason, or nil
}

type resumeState int

const (
	canResume     resumeState = iota
	resumeUnknown             // there is no checkpoint, or it could not be validated
	cannotResume              // the position is unusable, as when it is another server's
	logLost                   // the log will never supply some rows after the position, so a recovery is needed
)

// newStatuses loads the checkpoint before the rows are listed, so that every row that the checkpoint has counted is
// visible to the listing.
func (v *verifier) newStatuses(ctx context.Context) (*statuses, error) {
	s := &statuses{conn: v.Connector, deadLetters: v.deadLetters, cfg: v.cfg, wait: v.Wait, today: v.Today, allRows: v.comparesAllRows()}
	s.today.Adopted = v.Adopted
	if settings := s.today.Settings; v.ID != "" { // the operator says where the id is, whatever the settings do
		s.today.Settings = func(t *source.Table) evidence.Settings {
			without := settings(t)
			without.IDAt = ""
			return without
		}
	}
	saved, loadErr := s.loadCheckpoint(ctx)
	s.firstLoadErr = loadErr // prove deals with it

	// The audit needs only the checkpoint, so the log is not read yet.
	before, err := s.checkpointOnlyProof(ctx, saved)
	if err != nil {
		return nil, err
	}
	if tenants := s.conn.DB.Tenants(); tenants != nil {
		// This fails if a tenant is hidden from the database user. The listing would silently omit it.
		if _, err := tenants.Tables(ctx, before.Checkpoint.Position); err != nil {
			return nil, err
		}
	}
	before.Consult(sync.OnceValue(func() *evidence.Losses { // for the erased rows; after an error, they only look deleted
		losses, _ := command.LoadLosses(ctx, s.conn.Store)
		return losses
	}), false)
	s.audit = evidence.NewAudit(before, evidence.Cleanup{})
	return s, nil
}

// loadCheckpoint returns the stored checkpoint. With an error it returns an empty one, which accounts for no row.
func (s *statuses) loadCheckpoint(ctx context.Context) (checkpoint.Checkpoint, error) {
	saved, err := command.LoadCommitted(ctx, s.conn.Store)
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	return saved, nil
}

// checkpointOnlyProof returns the evidence of a checkpoint alone. Without the log, nothing shows whether a row was
// committed before or after the checkpoint's position.
func (s *statuses) checkpointOnlyProof(ctx context.Context, saved checkpoint.Checkpoint) (*evidence.Proof, error) {
	side := evidence.PositionUnvalidated // the connector may yet publish a row that it has not read
	if s.resumability.state == logLost {
		side = evidence.PositionLost // it never will
	}
	state, _ := evidence.Load(saved) // if a later version saved the checkpoint, the state accounts for no row
	proof, err := evidence.WithoutLog(ctx, saved, state, routing.CountedColumns(s.cfg), s.deadLetters, side)
	return proof, command.BrokersError(err)
}

// prove sets s.proof and s.resumability. It gives a running connector time to deliver the listed rows, validates the
// checkpoint as a start would, and reads the log after the checkpoint. If one of these steps fails, it falls back on
// the checkpoint alone.
func (s *statuses) prove(ctx context.Context) error {
	began := time.Now()
	proof, err := s.proveWithLog(ctx)
	if err == nil {
		s.proof = proof
		s.resumability = resumabilityOf(proof)
		return nil
	}
	if ctx.Err() != nil {
		return err
	}

	s.resumability = s.resumabilityAfter(err)
	s.mayBeReplaced = cmdline.LeavesOutCopy(display.Cause(err).Commands()...)
	if s.resumability.state == resumeUnknown {
		// A successful proof would have given the connector s.wait to deliver the rows. Allow the rest of that time:
		// the connector may be about to start, or another program may be publishing this outbox.
		_ = retry.Sleep(ctx, s.wait-time.Since(began))
	}
	saved, _ := s.loadCheckpoint(ctx) // s.resumability already says what is wrong
	// A recovery may have finished since the proof failed, so saved cannot tell which operation was unfinished.
	recoverable := fault.Is(err, fault.CodePositionLost) || fault.Is(err, fault.CodeUnfinished)
	s.mayRecover = recoverable && s.cfg.RecoversAutomatically() && saved.Paused == nil
	s.proof, err = s.checkpointOnlyProof(ctx, saved)
	if err == nil {
		s.proof.CompareWith(ctx, s.today)
	}
	return err
}

// consultLosses makes the verdicts follow the loss note, as it is after the listing. That may take a search of the whole
// checkpoint topic, so it waits until a verdict asks. complete reports an error.
func (s *statuses) consultLosses(ctx context.Context) {
	const report = true
	s.proof.Consult(func() *evidence.Losses { return s.loadLosses(ctx) }, report)
}

func (s *statuses) loadLosses(ctx context.Context) *evidence.Losses {
	if s.losses == nil {
		s.losses, s.lossesErr = command.LoadLosses(ctx, s.conn.Store)
	}
	return s.losses
}

// findBreaks lets the verdicts know of the topics that are short of their ends. It stores nothing. withRows are the
// topics of the listed rows. A comparison of all rows looks at the others too, because their rows may have been deleted.
func (s *statuses) findBreaks(ctx context.Context, withRows []string) error {
	hasRows := func(topic string) bool { return slices.Contains(withRows, topic) }
	ends := s.proof.Ends(&evidence.Losses{})
	maps.DeleteFunc(ends, func(topic string, _ []int64) bool { return !s.allRows && !hasRows(topic) })
	isWrongPlace := s.audit.OtherSettings(s.proof).OtherPlace // it may name a topic that was deleted on purpose
	short, err := s.conn.Kafka.ShortTopics(ctx, ends, func(topic string) bool { return hasRows(topic) && !isWrongPlace })
	for _, topic := range short {
		if topic.Deleted {
			s.deletedTopics = append(s.deletedTopics, topic.Topic)
		}
	}
	if len(short) > 0 {
		s.proof.NoteShort(s.loadLosses(ctx), short)
	}
	return err
}

func (s *statuses) proveWithLog(ctx context.Context) (*evidence.Proof, error) {
	// If the checkpoint could not be loaded before, try again only if an open Kafka transaction was in the way.
	if s.firstLoadErr != nil && !errors.Is(s.firstLoadErr, checkpoint.ErrOpen) {
		return nil, s.firstLoadErr
	}
	prover := evidence.New(evidence.Config{
		Log:         s.conn.DB,
		DeadLetters: s.deadLetters,
		Columns:     routing.IDColumns(s.cfg),
		Counted:     routing.CountedColumns(s.cfg),
		Today:       s.today,
		Store:       s.conn.Store,
		Tables:      len(s.cfg.Tables),
		Wait:        max(command.OpenTransactionWait, s.wait),
	})
	return prover.Prove(ctx)
}

// resumabilityOf interprets a successful proveWithLog. The connector may be stuck although its log could be read.
func resumabilityOf(proof *evidence.Proof) resumability {
	if proof.Interruption != nil { // the log may lack rows of some tenants
		return resumability{logLost, proof.Interruption.Error(), fault.As(proof.Interruption)}
	}
	if stop := proof.Checkpoint.Refused; stoppedAtLogEntry(stop) || stop.HasReusedID() {
		return resumability{cannotResume, "publishing stopped at " + stop.ID + ": " + stop.Reason, nil}
	}
	return resumability{state: canResume}
}

// resumabilityAfter interprets an error of proveWithLog.
func (s *statuses) resumabilityAfter(err error) resumability {
	switch {
	case isLostLog(err):
		return resumability{logLost, err.Error(), fault.As(err)}
	case fault.ExitCode(err) == fault.ExitPosition:
		return resumability{cannotResume, err.Error(), fault.As(err)}
	case errors.Is(err, checkpoint.ErrNone):
		return resumability{resumeUnknown, "there is no checkpoint in " + s.cfg.Checkpoint.String(), nil}
	}
	return resumability{resumeUnknown, "the checkpoint could not be validated: " + err.Error(), nil}
}

// stoppedAtLogEntry reports whether publishing stopped at an entry of the log that the source cannot turn into rows,
// rather than at a rejected row. Only such a stop sets Behind, the position just after the entry.
func stoppedAtLogEntry(stop *checkpoint.Refused) bool { return stop != nil && stop.Behind != "" }

// isLostLog reports whether err means that the log will never supply the rows after the position.
func isLostLog(err error) bool {
	codes := []string{fault.CodePositionLost, fault.CodePublicationLost, fault.CodeStatementLogged}
	return slices.ContainsFunc(codes, func(code string) bool { return fault.Is(err, code) })
}

// Found implements compare.Statuses.
func (s *statuses) Found(row evidence.Row) {
	s.audit.Found(s.proof, row)
	s.countInLog(row)
}

// Absent implements compare.Statuses.
func (s *statuses) Absent(row evidence.Row, record evidence.Record) evidence.Verdict {
	s.countInLog(row)
	verdict := s.audit.VerdictFor(s.proof, row, record)
	s.anyUnread = s.anyUnread || (verdict.Status == evidence.Missing && verdict.Reason == evidence.ReasonNeverRead)
	return verdict
}

// needsRecord is collect.Search.NeedsRecord. The search may end for a row that is pending or has expired. Its creation time
// alone does not show the latter, because a snapshot or a recovery publishes a row long after that.
func (s *statuses) needsRecord(row compare.Absence, reach collect.Reach) bool {
	switch {
	case row.Rejected, s.proof.InLog(row.Table, row.ID):
		return false
	case row.Record != evidence.MayBeGone:
		return true
	}
	searchedEnough := reach >= collect.AllCommits || (reach >= collect.NearEstimate && row.PrecedesHead)
	return !searchedEnough || !s.audit.IsDelivered(s.proof, row.Row, row.Record)
}

// WasPassedOver implements compare.Statuses.
func (s *statuses) WasPassedOver(row evidence.Row) bool { return s.audit.WasPassedOver(s.proof, row) }

// accepts is compare.Options.Accepts.
func (s *statuses) accepts(row evidence.Row, recordAt time.Time, hasEqual bool) (accepted, earlier bool) {
	return s.audit.Accepts(s.proof, row, recordAt, hasEqual)
}

func (s *statuses) countInLog(row evidence.Row) {
	if s.proof.PendingEvents > 0 && s.proof.InLog(row.Table, row.ID) {
		s.listedInLog++
	}
}

// complete adds to the comparison's report what the listed rows do not show: the state of the connector, and the events
// whose rows were not listed. since and example are those of Options.
func (s *statuses) complete(r *compare.Report, since time.Time, example func(compare.Finding) error) error {
	if s.lossesErr != nil && s.resumability.state == canResume { // otherwise the report fails anyway
		return command.BrokersError(s.lossesErr)
	}
	switch s.resumability.state {
	case canResume:
		r.Uncaptured = s.uncapturedTables()
		hasAllTables := len(r.Uncaptured) == 0 && s.proof.CoversAll(len(s.cfg.Tables)) // no snapshot is unfinished
		r.CaughtUp = hasAllTables && s.proof.PendingEvents == 0
	case resumeUnknown:
		r.WhyLogNotRead = s.resumability.reason
	case cannotResume, logLost:
		r.PositionError = s.resumability.reason
		if f := s.resumability.fault; f != nil {
			r.PositionProblem = f.Found + " (" + f.Code + ")"
		}
	}
	r.NeedsRecovery = s.needsRecovery()
	if s.losses != nil || (s.allRows && s.resumability.state == canResume) { // no verdict needs the note in the second case
		r.Offers = s.audit.Offers(s.proof, s.allRows)
		// `outboxd recover` then looks for the missing rows itself, whereas --since would send the earlier places' too.
		r.NeedsRecovery = r.NeedsRecovery || (r.Counts[compare.Missing] > 0 && len(s.proof.Offers(s.losses)) > 0)
		if err := s.reportBreaks(r, example); err != nil {
			return err
		}
	}
	r.MayRecover, r.DeletedTopics = s.mayRecover, s.deletedTopics
	r.Unlogged = len(s.unloggedTables()) > 0 || (s.anyUnread && s.resumability.state == canResume && !s.proof.HasUnexaminedGap())
	r.MayBeCopy = r.Counts[compare.Missing] > 0 && s.mayHaveCopy()
	mismatch := s.audit.OtherSettings(s.proof)
	r.OtherSettings = mismatch.Found
	onMirror := r.OtherSettings != "" && r.Matched > 0 && r.Counts[compare.Missing] > 0
	// The records of a deploy with a wrong key make their rows look altered.
	rollsBack := mismatch.Outdated && mismatch.OtherPlace && r.Counts[compare.Missing]+r.Counts[compare.Altered] > 0
	r.NeedsRecovery = r.NeedsRecovery || onMirror || rollsBack
	hasEveryRow := r.Events > 0 && r.Matched == r.Events && r.Counts[compare.Altered] == 0
	r.OtherSettingsHold = hasEveryRow && !mismatch.Outdated
	if s.deadLetters.denied {
		r.DeniedDeadLetters = s.deadLetters.topic
	}
	// An application may delete a row as soon as it has inserted it. The event is then only in the log.
	if unlisted := s.proof.PendingEvents - s.listedInLog; unlisted > 0 {
		r.Counts[compare.Pending] += unlisted
		r.RowlessPending = unlisted
	}
	return s.reportUndecidedTables(r, since, example)
}

// uncapturedTables returns the tables that were added to OUTBOXD_TABLES after the checkpoint, and the new tenants. The
// connector has yet to begin on them. A renamed table looks newly added too, but the checkpoint covers its rows.
func (s *statuses) uncapturedTables() []string {
	at := s.proof.Checkpoint.Position
	added := s.conn.DB.CompareTables(at).Added
	if tenants := s.conn.DB.Tenants(); tenants != nil {
		isNew := tenants.Unlisted(at)
		for _, table := range s.proof.Uncovered() {
			if isNew(table) && !slices.Contains(added, table) {
				added = append(added, table)
			}
		}
	}
	return slices.DeleteFunc(added, s.proof.Covers)
}

// addUndecided adds a finding that stands for any number of events.
func addUndecided(r *compare.Report, example func(compare.Finding) error, subject, detail string) error {
	r.Counts[compare.Undecided]++
	r.RowlessUndecided++
	if example == nil {
		return nil
	}
	return example(compare.Finding{Kind: compare.Undecided, Partition: -1, Offset: -1, Detail: subject + ": " + detail})
}

// reportBreaks names the topics that have lost records, and adds a finding for each whose lost events no row shows.
func (s *statuses) reportBreaks(r *compare.Report, example func(compare.Finding) error) error {
	withRows, withoutRows := s.audit.BrokenTopics(s.proof, s.losses, s.allRows)
	r.BrokenTopics = slices.Concat(withRows, withoutRows)
	r.NeedsRecovery = r.NeedsRecovery || len(r.BrokenTopics) > 0
	for _, topic := range withoutRows {
		if err := addUndecided(r, example, topic, "records were lost, and the rows of their events may have been deleted"); err != nil {
			return err
		}
	}
	return nil
}

// reportUndecidedTables adds a finding for each table that may have unpublished rows which the comparison cannot see.
func (s *statuses) reportUndecidedTables(r *compare.Report, since time.Time, example func(compare.Finding) error) error {
	// Say that an operator moved the position past row 7, which the application has since deleted. The comparison has
	// not seen that row, so the table as a whole is reported as undecided.
	for _, table := range s.audit.TablesInDoubt(s.proof, since) {
		r.UndecidedTables++
		const detail = "the connector may not have read all its events, and their rows may have been deleted"
		if err := addUndecided(r, example, "table "+table, detail); err != nil {
			return err
		}
	}
	r.Children = s.proof.UnpublishedChildren()
	for _, table := range r.Children {
		const detail = "it is a child table or foreign partition of an outbox table, and its rows are not published"
		if err := addUndecided(r, example, "table "+table, detail); err != nil {
			return err
		}
	}
	return nil
}

// mayHaveCopy reports whether a table shows one of the signs of having been replaced.
func (s *statuses) mayHaveCopy() bool {
	return s.mayBeReplaced || s.proof.Interruption != nil || s.proof.AwaitsCensus() || len(s.unloggedTables()) > 0
}

// unloggedTables returns the tables in which the connector has found rows that never reached the log.
func (s *statuses) unloggedTables() []string {
	state, _ := evidence.Load(s.proof.Checkpoint) // as in checkpointOnlyProof
	return state.Unpublished().Tables
}

// needsRecovery reports whether some rows may never be published without `outboxd recover`: either the log after the
// position is lost, or the connector has moved past a part of the log without reading it.
func (s *statuses) needsRecovery() bool {
	return s.resumability.state == logLost || s.proof.HasUnexaminedGap()
}
