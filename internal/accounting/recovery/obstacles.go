package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/tenant"
)

// An Obstacle is a reason why a recovery needs an operator. Publishing the rows that Kafka lacks may not be enough: if
// the application has deleted a row, its event is gone. A forecast, for `outboxd check`, finds the same obstacles.
//
// The obstacles are of three kinds:
//
//   - Losses: events of the gap may be gone, or consumers will ignore them (findLosses).
//   - Doubtful rows: it is unknown whether they should be published (doubtfulRows).
//   - Those that stop only an automatic recovery (unattendedObstacles).
type Obstacle struct {
	// Found says what is wrong.
	Found string
	// Advice is what can be done before the position is lost.
	Advice fault.Advice
	// Certain is false if the obstacle may or may not exist by the time that the position is lost.
	Certain bool
	// Passing means that the obstacle goes away by itself: it is the normal state of a new or upgraded connector.
	Passing bool
	// Unexamined means that a forecast could not look for some obstacle just now, which is no reason for a warning.
	Unexamined bool
	// RowsGone means that it shows only that rows are gone, which a restore explains as well as a deletion does.
	RowsGone bool
}

type obstacles []Obstacle

// add adds an obstacle that is not certain. fix is noFix if nothing can be done beforehand.
func (o *obstacles) add(fix fault.Advice, format string, args ...any) {
	*o = append(*o, Obstacle{Found: fmt.Sprintf(format, args...), Advice: fix})
}

func (o obstacles) texts() (found []string) {
	for _, obstacle := range o {
		found = append(found, obstacle.Found)
	}
	return found
}

var (
	noFix       fault.Advice
	deletionFix = fault.Join(
		fault.Do("Delete rows only by their age, and keep them for longer than an outage can last, as OUTBOXD_PURGE_AFTER does."),
		fault.Do("Such a job is recognized once a delivered row has stayed for 10 minutes."),
		fault.Do("For an erasure request, use `outboxd purge --aggregate ID`. Unlike your own DELETE, that does not stop a recovery."),
		fault.Do("If the application must delete recent rows, use OUTBOXD_ON_LOST_POSITION=stop."))
	verifyFix = fault.Run("Run this command, and follow its advice:", "outboxd verify")
)

// losses are the reasons why a gap may hold events that no recovery can publish, or that consumers will ignore.
type losses struct {
	obstacles
	// rowsKnownGone means that rows as young as those of the gap are known to be gone.
	rowsKnownGone bool
	// cleanedByAge means that rows were deleted, but only older ones.
	cleanedByAge bool
	// erased counts the deleted rows that are too few to be the application's habit.
	erased int64
	// onlyInSlot are the events that go with the slot that the recovery drops.
	onlyInSlot slotEvents
}

// findLosses lists the losses of a gap, once its rows have been compared with Kafka.
func (r *review) findLosses(ctx context.Context) (found losses, err error) {
	g := r.gap
	if g.needsTables() { // deleted rows matter only if the log may lack their events
		found, err = r.findDeletions(ctx, r.describeApplication(g.intent.SavedAt))
		if err != nil {
			return found, err
		}
	}
	if found.onlyInSlot, err = r.findOnlyInSlot(ctx); err != nil {
		return found, err
	}
	found.obstacles = slices.Concat(found.onlyInSlot.obstacles(), r.checkpointLosses(), r.idReuseLosses(), lostWithLog(g), r.tableOnlyLosses(), found.obstacles)
	if len(g.rules.forgotten) > 0 { // events in the dead-letter topic that have neither a row nor a checkpoint any more
		found.add(noFix, "%s", g.rules.forgotten.doubt(r.cfg.DeadLetterTopic))
		found.rowsKnownGone = true
	}

	if loss := r.findSnapshotLoss(ctx); loss != "" {
		found.add(noFix, "%s", loss)
		found.rowsKnownGone = true
	}

	// The checkpoint may be missing because the brokers are the wrong ones. With --all-missing that is intended: it is
	// how a new cluster is filled.
	if g.diagnosis.stored.Empty() && !r.AllMissing {
		err := r.CheckCluster(ctx)
		switch {
		case fault.Is(err, fault.CodePositionLost):
			found.add(noFix, "%s, so first check OUTBOXD_KAFKA_BROKERS", fault.As(err).Found)
		case err != nil:
			return found, command.SearchError(err)
		}
	}
	return found, nil
}

// findSnapshotLoss describes the rows that an unfinished snapshot has lost, or returns "". They are the table's oldest,
// so a clean-up by age, which spares the events of any other gap, deletes them first.
func (r *review) findSnapshotLoss(ctx context.Context) string {
	if r.mode.rehearsal {
		return ""
	}
	loss, err := r.DB.SnapshotLoss(ctx, r.gap.intent.Lost)
	if err != nil { // a migration may have dropped a column of the snapshot's order, which must not prevent the recovery
		return fmt.Sprintf("the rows that the snapshot had yet to publish cannot be counted, so some may be gone: %v", err)
	}
	return loss
}

// checkpointLosses reports a checkpoint that is unreadable or missing, and so cannot tell where the gap begins.
func (r *review) checkpointLosses() (found obstacles) {
	g := r.gap
	positionUnreadable := g.diagnosis.positionFault != nil && g.diagnosis.positionFault.Code == fault.CodeCheckpointUnreadable
	if g.diagnosis.stored.Damage == "unreadable" || positionUnreadable {
		found.add(noFix, "the checkpoint cannot be read; if a newer outboxd wrote it, run that version instead")
	}
	if g.diagnosis.stored.Empty() && !g.logComplete { // no checkpoint, and the log may not have every undelivered row
		found.add(noFix, "no checkpoint was found; if the connector has run before, first check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS")
	}
	return found
}

// idReuseLosses reports missing rows that have the id of a different event in Kafka. Consumers that deduplicate would
// ignore them. If a counter has given them those ids, accepting that is no way on; see review.reviewIDs.
//
// Normally that counts only if this connector has, or may have, read the other event (selector.ReusedIDs), since the
// record could be another connector's. But the server may have another history, as after a failover that undid
// transactions, and may have given their ids to new rows. Every such row then counts (selector.WithSameIDRecord), and
// so does every record without a row.
func (r *review) idReuseLosses() (found obstacles) {
	g := r.gap
	otherHistory := g.intent.ReusedIDs
	reused := g.selector.ReusedIDs
	if otherHistory {
		reused = g.selector.WithSameIDRecord
	}
	if reused.Count > 0 && !r.idsAreSettled() {
		found.add(fault.Do("Use ids that never repeat."),
			"%d rows have the id of a different event in Kafka, such as %.64q in topic %q, so consumers that deduplicate will ignore them", reused.Count, reused.ID, reused.Topic)
	}
	if extra := g.Extra; otherHistory && extra.Count > 0 {
		found = append(found, Obstacle{RowsGone: true, Found: fmt.Sprintf("records in Kafka have no row (%d), such as %.64q in topic %q", extra.Count, extra.ID, extra.Topic)})
	}
	return found
}

// tableOnlyLosses applies if some events of the gap can come only from the tables, because the log may lack them. It
// reports the events that no table has either: those of a dropped table, and logical messages.
func (r *review) tableOnlyLosses() (found obstacles) {
	g := r.gap
	if !g.needsTables() {
		return nil
	}
	if len(g.vanished) > 0 {
		found.add(fault.Do("Let the connector run until it has noticed that."),
			"these tables were dropped or renamed since the checkpoint: %s; the unpublished events of a dropped table are gone",
			tenant.Some(g.vanished))
	}
	if r.cfg.Postgres.MessagePrefix != "" {
		found.add(noFix, "logical messages are not stored in a table, so those that outboxd had not read yet are gone")
	}
	return found
}

// findDeletions returns the deletionObstacles that neither the rows of dropped events nor a waiting commit explain. Only
// the letters name such an event if its id is not an integer, and they are read only if that may remove an obstacle.
func (r *review) findDeletions(ctx context.Context, app evidence.Application) (losses, error) {
	g := r.gap
	found := deletionObstacles(g.audit, app, &g.Gap)
	if len(found.obstacles) > 0 && g.audit.AnySkipped() {
		if err := r.Letters.EventsUntil(ctx, g.intent.SavedAt, g.audit.NameSkipped); err != nil {
			return found, command.BrokersError(err)
		}
		found = deletionObstacles(g.audit, app, &g.Gap)
	}
	// Every commit after a waiting one waits too, so it explains nothing while the newest event has its row.
	lacksNewest := found.rowsKnownGone || !g.Orphans.Newest.Before(g.diagnosis.state.LastCommit().Truncate(time.Millisecond))
	if !lacksNewest || !slices.ContainsFunc(found.obstacles, func(o Obstacle) bool { return !o.Passing }) || !r.commitIsWaiting(ctx) {
		return found, nil
	}

	waiting := Obstacle{
		Found:  "a commit seems to be waiting for a synchronous replica, and until queries see its rows, outboxd cannot tell whether any were deleted",
		Advice: fault.Do("Run the command again once that commit has finished."), Passing: true, Unexamined: true,
	}
	if r.mode.rehearsal { // a recovery still shows the signs, because the operator may accept them
		found.obstacles = nil
	}
	found.obstacles = slices.Insert(found.obstacles, 0, waiting)
	return found, nil
}

// commitIsWaiting reports whether a commit waits for a replica for much longer than a healthy one takes.
func (r *review) commitIsWaiting(ctx context.Context) bool {
	const longWait = 250 * time.Millisecond
	first, _ := r.DB.WaitingCommits(ctx) // after an error, the signs stand
	if len(first) == 0 || retry.Sleep(ctx, longWait) != nil {
		return false
	}
	later, _ := r.DB.WaitingCommits(ctx)
	return slices.ContainsFunc(later, func(commit string) bool { return slices.Contains(first, commit) })
}

// deletionObstacles reports the signs that the application deletes outbox rows, each kind of sign once. Only such signs
// are available, because a row that was deleted before anything read it leaves no trace.
func deletionObstacles(audit *evidence.Audit, app evidence.Application, compared *compare.Gap) losses {
	const consequence = "so it may also delete those whose events are not published yet"
	deletions, byAge := audit.Deletions(app, compared.Orphans)
	found := losses{cleanedByAge: byAge}
	if len(deletions) == 0 {
		found.erased = audit.Erased(compared.Orphans)
	}
	reported := map[evidence.Sign]bool{}
	for _, deletion := range deletions {
		if reported[deletion.Sign] {
			continue
		}
		reported[deletion.Sign] = true

		o := Obstacle{Advice: deletionFix, RowsGone: true}
		switch deletion.Sign {
		case evidence.RecordsLackRows:
			extra := compared.Extra
			o.Found = fmt.Sprintf("records in Kafka have no row (%d), such as %.64q in topic %q, so the application deletes its rows or the database lost them", extra.Count, extra.ID, extra.Topic)
		case evidence.NewestRowGone:
			o.Found = fmt.Sprintf("the newest row of %s that outboxd has read is gone, and outboxd did not purge it: the application deletes its rows, %s", deletion.Table, consequence)
			o.Certain = deletion.Recent
			found.rowsKnownGone = true
		case evidence.YoungRowsGone:
			o.Found = fmt.Sprintf("rows of %s that were too young for OUTBOXD_PURGE_AFTER are gone: the application deletes its rows, %s", deletion.Table, consequence)
			o.Certain = true
		case evidence.NoRowsToExamine:
			o.Found = "an outbox table is empty, or has only rows from before the first start: if the application deletes its rows, the events that outboxd has not read by then are gone"
			o.Advice = fault.Do("Wait for its next event. Remove an unused table from OUTBOXD_TABLES.")
			o.Passing = true
		}
		found.obstacles = append(found.obstacles, o)
	}
	return found
}

// doubtfulRows describes the rows whose status is unknown.
func doubtfulRows(rows Counts) (found obstacles) {
	if rows.Unrecorded > 0 {
		found.add(verifyFix, "%d rows are unknown: they are not in Kafka, and the checkpoint does not record whether they were parked or left out on purpose", rows.Unrecorded)
	}
	if rows.Expired > 0 {
		found.add(verifyFix, "%d rows are unknown: they have no record in Kafka, and the checkpoint does not show whether retention or compaction removed one, the topic lost it, or the row was changed", rows.Expired)
	}
	return found
}

// unattendedObstacles lists what stops only an automatic recovery. `outboxd recover` needs no flag for these, because
// an operator confirms its plan.
func (r *review) unattendedObstacles() (found obstacles) {
	g := r.gap
	for _, repair := range g.restart.Repairs {
		found.add(noFix, "the publication needs a repair too: %s", repair)
	}
	if rows := g.selector.WithSameIDRecord; rows.Count > 0 && !r.idsAreSettled() {
		found.add(fault.Do("Use ids that are unique within a topic."),
			"%d missing rows have the id of a different event in Kafka, such as %.64q in topic %q: a failover may have undone that event, and consumers that deduplicate will ignore the new one",
			rows.Count, rows.ID, rows.Topic)
	}
	if rows := g.AcrossTables; rows.Count > 0 {
		found.add(fault.Do("Write each aggregate's events to one table."),
			"missing events of one key are in different tables, such as %.64q in topic %q, so their order is unknown",
			rows.ID, rows.Topic)
	}
	if rows := g.selector.Earlier; rows.Count > 0 {
		found.add(verifyFix, "%d rows from before the checkpoint are not in Kafka, such as %.64q in topic %q: their topic was deleted or has lost records, or outboxd did not read that part of the log", rows.Count, rows.ID, rows.Topic)
	}
	return found
}
