package purge

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// LossStore holds the loss note, as a checkpoint.Store does.
type LossStore interface {
	LoadLossNote(ctx context.Context) (string, error)
	SaveLossNote(ctx context.Context, text string) error
}

// keeper decides about the delivered rows that have no record. It owns the loss note.
//
// Say that rows are purged after a week, that Kafka keeps records for three days, and that a topic is recreated. The next
// pass finds its oldest rows missing. The youngest are missing too, but by their turn they will look expired. So the
// first missing row makes the keeper look at all rows, and remember the missing ones before anything else is deleted.
//
// A loss of only the youngest records leaves no such sign, but the topic's offsets show it. The checkpoint has a break if
// the engine has written to the topic since. Otherwise the topic is still short of its ends, and the keeper notes one.
//
// While every row has its record, it does not even load the note.
type keeper struct {
	connector Connector
	dryRun    bool            // the note is changed only in memory
	tables    func() []*table // all that are being purged

	losses    evidence.Losses
	loaded    bool
	lastBreak string // of the last proof
}

// load reads the note again, because another process may have changed it.
func (k *keeper) load(ctx context.Context) error {
	if k.loaded && k.dryRun {
		return nil
	}
	text, err := k.connector.Losses.LoadLossNote(ctx)
	if err != nil {
		return err
	}
	latest, err := evidence.ParseLosses(text)
	if err != nil {
		return err
	}
	k.losses.Replace(latest)
	k.loaded = true
	return nil
}

// update applies a change to the latest note, and saves the result if change reports one.
func (k *keeper) update(ctx context.Context, change func() bool) error {
	if err := k.load(ctx); err != nil {
		return err
	}
	if !change() || k.dryRun {
		return nil
	}
	return k.connector.Losses.SaveLossNote(ctx, k.losses.Encode())
}

// objections returns the objection to deleting each of a table's delivered rows. Whatever must outlast those rows or
// their records is in the note by then.
func (k *keeper) objections(ctx context.Context, proof Proof, t *table, rows []database.Candidate) ([]evidence.Objection, error) {
	isCurrent := len(rows) > 0 && !k.losses.IsEmpty() // it decides how far to search
	if isCurrent {
		if err := k.load(ctx); err != nil {
			return nil, err
		}
	}
	seen, err := k.look(ctx, proof, t, rows, nil)
	if err != nil {
		return nil, err
	}
	if proof.HasOtherSettings(t.Table()) {
		if err := requireSameResult(proof, t, seen); err != nil {
			return nil, err
		}
	}

	lacksRecord := func(s evidence.Sighting) bool { return s.Record != evidence.Present && s.Record != evidence.Differs }
	if !isCurrent && slices.ContainsFunc(seen, lacksRecord) {
		if err := k.load(ctx); err != nil {
			return nil, err
		}
	}
	if err := k.noteCopies(ctx, proof, t, rows, seen); err != nil {
		return nil, err
	}
	objections := k.object(proof, t, rows, seen)
	if !slices.ContainsFunc(objections, isLost) {
		return objections, nil
	}

	if err := k.survey(ctx); err != nil {
		return nil, fmt.Errorf("look for other missing rows: %w", err)
	}
	var overlooked evidence.Incidents // as when the topic has changed during the survey
	for i, o := range k.object(proof, t, rows, seen) {
		if o.Lost {
			overlooked.Add(t.name, seen[i].Location.Topic, &rows[i])
		}
	}
	if err := k.remember(ctx, &overlooked); err != nil {
		return nil, err
	}
	return k.object(proof, t, rows, seen), nil
}

// look returns what Kafka shows about some rows, and notes the breaks of their topics. A short search will do for the
// topics in lacksMany.
func (k *keeper) look(ctx context.Context, proof Proof, t *table, rows []database.Candidate, lacksMany map[string]bool) (seen []evidence.Sighting, err error) {
	if last := proof.LastBreak(); last != k.lastBreak {
		k.connector.Offsets.Forget()
		k.lastBreak = last
	}
	optional := func(table *source.Table, row *database.Candidate, topic string) bool {
		return lacksMany[topic] || proof.PurgingIgnoresAbsence(&k.losses, table, row, topic)
	}
	err = t.retryLocks(ctx, func() (err error) {
		seen, err = k.connector.Compare.Look(ctx, optional, t, rows)
		return err
	})
	if err != nil {
		return nil, err
	}
	return seen, k.noteBreaks(ctx, proof, t, rows)
}

// noteBreaks saves a break for each topic of the rows that is short of its ends.
func (k *keeper) noteBreaks(ctx context.Context, proof Proof, t *table, rows []database.Candidate) error {
	ends := proof.Ends(&k.losses)
	isWrongPlace := proof.OtherSettings(t.Table()).OtherPlace // it may name a topic that was deleted on purpose
	if len(rows) == 0 || len(ends) == 0 || isWrongPlace {
		return nil
	}
	short, err := k.connector.Offsets.ShortTopics(ctx, t, rows, ends)
	if err != nil || len(short) == 0 {
		return err
	}
	return k.update(ctx, func() bool { return proof.NoteShort(&k.losses, short) })
}

// allShortTopics returns every topic that is short of its ends, unless the note has that.
func (k *keeper) allShortTopics(ctx context.Context, proof Proof) ([]sink.Shortfall, error) {
	ends := proof.Ends(&k.losses)
	if len(ends) == 0 {
		return nil, nil
	}
	return k.connector.Offsets.AllShortTopics(ctx, ends)
}

// object returns the objection to each row, as the note is now.
func (k *keeper) object(proof Proof, t *table, rows []database.Candidate, seen []evidence.Sighting) []evidence.Objection {
	objections := make([]evidence.Objection, len(rows))
	for i := range rows {
		objections[i] = proof.ObjectionToPurging(&k.losses, t.Table(), &rows[i], seen[i])
	}
	return objections
}

func isLost(o evidence.Objection) bool { return o.Lost }

// noteCopies saves how far the topics reach that were copied from an earlier place.
func (k *keeper) noteCopies(ctx context.Context, proof Proof, t *table, rows []database.Candidate, seen []evidence.Sighting) error {
	var copied []int
	for i := range rows {
		if !seen[i].Location.Committed.IsZero() && proof.WentElsewhere(t.Table(), &rows[i]) {
			copied = append(copied, i)
		}
	}
	if len(copied) == 0 {
		return nil
	}
	return k.update(ctx, func() (changed bool) {
		for _, i := range copied {
			changed = proof.NoteCopy(&k.losses, t.Table(), &rows[i], seen[i]) || changed
		}
		return changed
	})
}

func (k *keeper) remember(ctx context.Context, found *evidence.Incidents) error {
	if found.IsEmpty() {
		return nil
	}
	return k.update(ctx, func() bool {
		k.losses.Add(found)
		return true
	})
}

// survey compares the rows of every age with Kafka, and remembers those that are missing.
//
// A break raises the alarm before any survey, so an operator may give its rows up during one. It then begins again, or
// else those rows would raise a second alarm.
func (k *keeper) survey(ctx context.Context) error {
	for {
		consents := k.losses.Consents()
		found, err := k.findMissing(ctx)
		if err != nil || found.IsEmpty() {
			return err
		}
		isCurrent := false
		err = k.update(ctx, func() bool {
			if isCurrent = k.losses.Consents() == consents; isCurrent {
				k.losses.Add(&found)
			}
			return isCurrent
		})
		if err != nil || isCurrent {
			return err
		}
	}
}

// findMissing returns the rows of every age that are missing, and that the note does not account for.
func (k *keeper) findMissing(ctx context.Context) (found evidence.Incidents, err error) {
	for _, t := range k.tables() {
		for page := (database.CandidatePage{}); !page.Done; {
			page, _, err = readPaced(ctx, t, database.CandidateQuery{After: page.Next}, maintenance.UndividedRows)
			if err != nil {
				return found, err
			}
			if err := k.surveyRows(ctx, t, page.Rows, &found); err != nil {
				return found, err
			}
		}
	}
	return found, nil
}

// surveyRows adds the missing ones among some rows to found.
func (k *keeper) surveyRows(ctx context.Context, t *table, rows []database.Candidate, found *evidence.Incidents) error {
	if len(rows) == 0 {
		return nil
	}
	proof, err := k.connector.prove(ctx, evidence.Candidates{Table: t, Rows: rows})
	if err != nil || proof.HasOtherSettings(t.Table()) {
		return err
	}
	rows = slices.DeleteFunc(rows, func(row database.Candidate) bool {
		reason := reasonToKeep(proof.VerdictFor(t.Table(), &row), &row)
		return reason != "" && reason != Unverified // not even a Boundary lets it go
	})

	// To be sure of an absence takes the whole topic. Once a topic lacks many rows, a short search has to do.
	lacksMany := found.TopicsWithMany(t.name)
	seen, err := k.look(ctx, proof, t, rows, lacksMany)
	if err != nil {
		return err
	}
	for i, s := range seen {
		topic := s.Location.Topic
		if (s.Record == evidence.NotSearched && lacksMany[topic]) || (s.Record == evidence.Overdue && found.Has(t.name, topic)) {
			s.Record = evidence.Absent
		}
		if proof.ObjectionToPurging(&k.losses, t.Table(), &rows[i], s).Lost {
			found.Add(t.name, topic, &rows[i])
		}
	}
	return nil
}
