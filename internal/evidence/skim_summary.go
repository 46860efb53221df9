package evidence

import (
	"math"
	"strconv"

	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// SkimSummaries does what Skim would do for the first rows of a table that is listed by id, but from summaries, so that
// they need not be listed. It returns their ids, and the rows that must still be listed and passed to Skim.
//
// Suppose that the rows 1 to 100 were left out, and 101 to 1,000,000 were read. It asks for a summary of each of these
// ranges, the second only up to the recent rows. The rest begins at 980,001, and also has row 100, which is a witness.
//
// It may stop at any row without changing a verdict, because Skim continues from there. So it stops wherever a summary
// does not show what Skim would do.
func (r *Recovery) SkimSummaries(table *source.Table, summarize summary.Func) (summary.IDs, summary.Rest) {
	counter := tally.NewIDCounter(r.newTally, table)
	if counter == nil || r.endsPeriod(table.String()) {
		return summary.IDs{}, summary.Rest{}
	}
	name := table.String()
	s := summarySkim{Recovery: r, name: name, progress: r.ensureSkimProgress(name, table), counter: counter}

	// The ranges are summarized separately, because the ledger bounds the creation times of the left-out rows.
	end := s.progress.recentFrom
	lastLeftOut, anyLeftOut := r.Audit.initialProof.state.ledger.HighestLeftOut()[name]
	if anyLeftOut {
		end = max(end, lastLeftOut)
	}
	highestRead, isWitness := counter.HighestRead()
	end = min(end, highestRead)
	if end <= 0 || !isWitness {
		return summary.IDs{}, summary.Rest{}
	}
	queries := []summary.Query{{First: summary.NoFirst, Last: end - 1}}
	if anyLeftOut && lastLeftOut < end-1 {
		queries = []summary.Query{{First: summary.NoFirst, Last: lastLeftOut}, {First: lastLeftOut + 1, Last: end - 1}}
	}

	// If the newest row that was read is gone, the times of the single rows decide whether a clean-up explains that.
	if highestRead != math.MaxInt64 {
		if rows, ok := summarize(summary.Query{First: highestRead, Last: highestRead}); !ok || rows.IDs.Len() == 0 {
			return summary.IDs{}, summary.Rest{}
		}
	}
	for _, q := range queries {
		q.OldUntil = counter.OldUntil()
		if rows, ok := summarize(q); !ok || !s.skimRows(&rows) {
			break
		}
	}
	return s.skimmed, s.rest
}

// summarySkim is one call of SkimSummaries.
type summarySkim struct {
	*Recovery
	name     string
	progress *skimProgress
	counter  *tally.IDCounter

	skimmed summary.IDs
	rest    summary.Rest
}

// skimRows skims rows up to the first that does not qualify, and reports whether all did.
func (s *summarySkim) skimRows(rows *summary.Rows) bool {
	if rows.IDs.Len() == 0 {
		return true
	}
	if !s.counter.SetTimes(rows.Oldest, rows.Newest) {
		return false
	}
	proof := s.Audit.initialProof
	for first, last := range rows.IDs.Ranges() {
		mayExclude, dependsOnTime := proof.state.ledger.Survey(s.name, first, rows.Oldest, rows.Newest)
		if dependsOnTime {
			return false
		}
		needsLookup := mayExclude || proof.parked.ids[s.name] != nil
		next := s.skimRange(rows, first, last, needsLookup)
		if next > first {
			s.skimmed.AddRange(first, next-1)
			s.rest.From = next
		}
		if next <= last {
			return false
		}
	}
	return true
}

// skimRange skims consecutive ids of rows, and returns the id after the last that qualifies. needsLookup is false if
// none of them can be excluded or parked.
func (s *summarySkim) skimRange(rows *summary.Rows, first, last int64, needsLookup bool) (next int64) {
	proof := s.Audit.initialProof
	audited := s.Audit.ensureTable(s.name)
	witness, hasWitness := s.counter.LeftOutWitness()
	row := Row{Table: s.name, Created: rows.Newest} // to the ledger, all their creation times are the same
	notedSpan := -1

	for id := first; id <= last; id++ {
		var match ledger.Match
		standing := tally.Ordinary
		if needsLookup {
			row.ID = strconv.AppendInt(row.ID[:0], id, 10)
			match = proof.lookUp(row)
			standing = proof.standing(s.name, row.ID, match)
		}
		span := s.counter.Group(id)
		wasRead := s.progress.isOld(span, id) && mayHaveBeenRead(match)
		if !wasRead && !isLeftOutAtStart(match, span) {
			return id
		}
		if hasWitness && id == witness { // Skim gets it with its contents
			s.rest.Also = append(s.rest.Also, id)
			continue
		}

		audited.count(match)
		row.Traits = s.counter.Add(id, rows.Old.Contains(id), standing)
		if !wasRead {
			s.noteLeftOut(s.progress, row, match)
			continue
		}
		s.counter.AddAsRead(id, row.Traits)
		if span != notedSpan {
			s.progress.spans[span] = true
			notedSpan = span
		}
	}
	return last + 1
}
