package evidence

import (
	"bytes"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// maxErasureBytes limits the erasures in the loss note. It has room for the largest single one, 10,000 rows with two
// UUIDs each, and together with maxLossBytes it stays well below Kafka's default limit of 1 MiB for a record.
const maxErasureBytes = 384 << 10

// An Erasure has the rows of one table that `outboxd purge --aggregate` or `--where` has deleted, or was about to. An
// Audit does not take their absence for a sign that the application deletes its rows. The JSON form is stored. It has
// ids and creation times, and nothing about the rows' aggregate.
type Erasure struct {
	Table string `json:"table"`
	tally.Erasure
	// EventIDs has the ids in the rows' records, where those differ from the rows' own.
	EventIDs source.IDSet `json:"event_ids,omitzero"`
	Newest   time.Time    `json:"newest,omitzero"` // the latest creation time; zero if a row has none
}

// An ErasedRow is a listed row, and the id that its record has.
type ErasedRow struct {
	database.Listed
	ID, EventID []byte
}

// NewErasure returns the erasure of some rows of one table. others are its remaining rows, if allOthers is set.
func NewErasure(rows []*ErasedRow, counted ColumnsFunc, others []database.Candidate, allOthers bool) *Erasure {
	e := &Erasure{Table: rows[0].Table.String()}
	var listed []*source.Row
	var created []time.Time
	for _, row := range rows {
		listed, created = append(listed, &row.Row), append(created, row.Made)
		if !bytes.Equal(row.ID, row.EventID) {
			e.EventIDs.Add(row.EventID)
		}
	}
	e.Erasure, e.Newest = tally.NewErasure(listed, counted, time.Now().UTC()), latestIfAllKnown(created)

	if allOthers {
		created = nil
		for _, row := range others {
			created = append(created, row.Created)
		}
		e.Sole, e.Others = len(others) == 0, latestIfAllKnown(created)
	}
	return e
}

func latestIfAllKnown(times []time.Time) time.Time {
	isUnknown := func(t time.Time) bool { return t.IsZero() || !ledger.IsStorable(t.UTC()) }
	if len(times) == 0 || slices.ContainsFunc(times, isUnknown) {
		return time.Time{}
	}
	return slices.MaxFunc(times, time.Time.Compare).UTC()
}

// isPassedBy reports whether purging would have deleted the rows by now, so that it accounts for their absence.
func (e *Erasure) isPassedBy(purged checkpoint.PurgeNote) bool {
	if !purged.At.After(e.At) {
		return false
	}
	return purged.Cutoff.IsZero() || (!e.Newest.IsZero() && purged.Cutoff.After(e.Newest.Add(creation.ZoneMargin)))
}

// AddErasures adds those that the note lacks, and reports whether there were any. It forgets the earlier ones that purging
// has passed, and then the oldest, as far as maxErasureBytes requires.
func (l *Losses) AddErasures(added []*Erasure, purged checkpoint.PurgeNote) bool {
	isAdded := func(e *Erasure) bool { return slices.ContainsFunc(added, e.isSame) }
	isMissing := func(e *Erasure) bool { return !slices.ContainsFunc(l.stored.Erasures, e.isSame) }
	if !slices.ContainsFunc(added, isMissing) {
		return false
	}
	all := slices.DeleteFunc(l.stored.Erasures, func(e *Erasure) bool { return isAdded(e) || e.isPassedBy(purged) })
	all = append(all, added...)
	for excess := len(ledger.JSON(all)) - maxErasureBytes; excess > 0; all = all[1:] {
		excess -= len(ledger.JSON(all[0]))
	}
	l.stored.Erasures = all
	return true
}

func (e *Erasure) isSame(other *Erasure) bool { return e.Table == other.Table && e.At.Equal(other.At) }

// addErasures tells the census which rows were erased.
func (a *Audit) addErasures() {
	a.erasures = a.initialProof.losses().stored.Erasures
	for _, e := range a.erasures {
		a.census.AddErasure(e.Table, e.Erasure)
	}
}

// AnyErased reports whether the audit excuses the absence of any erased row.
func (a *Audit) AnyErased() bool {
	return slices.ContainsFunc(a.erasures, func(e *Erasure) bool { return a.census.Summary(e.Table).AnyErased })
}

// WasErased reports whether the row of a record with this id was erased.
func (r *Recovery) WasErased(id []byte) bool {
	hasEvent := func(e *Erasure) bool { return e.EventIDs.Contains(id) }
	return len(r.Audit.erasures) > 0 && (r.Audit.census.WasErased(id) || slices.ContainsFunc(r.Audit.erasures, hasEvent))
}
