package evidence

import (
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

const (
	countPageSize = 10_000
	// A count that took longer than quickCount is used again, for countLifetime times as long as it took. One that
	// took a second serves for about 17 minutes.
	quickCount    = 50 * time.Millisecond
	countLifetime = 1000
	// maxRemembered limits the rows, in all tables, that a Prover remembers to have counted. Each takes 8 bytes.
	maxRemembered = 250_000
)

// Candidates are rows of one table that a caller wants to purge or mark, and will pass to [Proof.VerdictFor].
//
// A row that precedes the position is normally delivered, but it may have bypassed the log. The Prover finds such rows
// by counting, while it makes the Proof.
//
// Say that 90 rows were read in the span of the ids 1 to 100. The tally does not say which 90, so a census is taken. If
// it finds 91 rows, the span has a surplus: one of its rows was not read, and its rows are kept. Had all 100 ids been
// read, no census would be needed.
type Candidates struct {
	Table source.MaintainedTable
	Rows  []source.Candidate
}

// rowCount is the result of counting one table's rows.
type rowCount struct {
	census     *tally.Census
	laterProof *Proof    // made after the count; nil if the count has found no surplus
	expires    time.Time // until then it serves for any row; zero if it was quick
	// included has the sorted hashes of the first rows of a count without a surplus. It serves for those rows at any
	// time: a surplus that a later count found would consist of other rows.
	included []uint64
}

func hashCandidate(row *source.Candidate) uint64 {
	return extendHash(uint64(row.Created.UnixMicro()), maphash.Bytes(contentSeed, row.ID))
}

// servesFor reports whether the count can replace a new one for a row.
func (c *rowCount) servesFor(table string, row *source.Candidate, traits tally.Traits) bool {
	_, included := slices.BinarySearch(c.included, hashCandidate(row))
	return (included || time.Now().Before(c.expires)) && c.census.IsUpToLastSpan(table, row.ID, traits)
}

// VerdictFor returns the status of a row without a look at Kafka.
func (p *Proof) VerdictFor(t *source.Table, candidate *source.Candidate) Verdict {
	name, traits, hasKey := p.keyCensus.CandidateTraits(t, candidate)
	row := Row{Table: name, ID: candidate.ID, Created: candidate.Created, Traits: traits}
	e := p.evidence(row)
	e.Doubt = candidate.Doubt
	if hasKey && e.Side == BeforePosition {
		e.Tally = p.evidenceOfNeverRead(t, candidate, row)
	}
	return decide(e)
}

// evidenceOfNeverRead returns the tally's evidence that a row before the position was not read, or Inconclusive.
// It never returns Read. That would need the row's contents, because a swapped table can have other rows under the
// same ids.
func (p *Proof) evidenceOfNeverRead(t *source.Table, candidate *source.Candidate, row Row) tally.Finding {
	if count := p.counts[row.Table]; count != nil {
		_, row.Traits, _ = count.census.CandidateTraits(t, candidate)
		if found, final := count.findingFor(row); final {
			return found
		}
	}

	// Even without a count, the row's key may show that it was not read, as when it lies in no span.
	found := p.keyCensus.Find(row.Table, row.ID, row.Traits)
	if found == tally.NeverRead || found == tally.Reused {
		return found
	}
	return tally.Inconclusive
}

// findingFor is evidenceOfNeverRead as far as the count shows it. If final is false, the row's key must decide.
func (c *rowCount) findingFor(row Row) (_ tally.Finding, final bool) {
	census := c.census
	switch found := census.FindCandidate(row.Table, row.ID, row.Traits); found {
	case tally.Read:
		// The keys are creation times, and the table has exactly the rows that were read. A key between two spans then
		// only means that the row's creation time was updated, and must not be taken as evidence against the row.
		return tally.Inconclusive, census.IsUpToLastSpan(row.Table, row.ID, row.Traits)
	case tally.NeverRead, tally.Surplus:
		// A row that was committed during the count looks like a surplus too. So the finding holds only if the span
		// has gained no rows in the tally of the proof that was made afterwards.
		laterTally := &c.laterProof.eventualTally
		return found, census.Unchanged(laterTally, row.Table, row.ID, row.Traits)
	}
	return tally.Inconclusive, false
}

// CountTime returns the time that slow counts of rows took for this proof. A background worker rests accordingly, so
// that it does not keep the database busy with counts.
func (p *Proof) CountTime() time.Duration { return p.countTime }

// countRows gives the proof a count of each table whose candidates need one.
func (p *Prover) countRows(ctx context.Context, proof *Proof, listed []Candidates) error {
	proof.counts = map[string]*rowCount{}
	var withSurplus []*rowCount
	for _, candidates := range listed {
		name := candidates.Table.Table().String()
		count, needed := p.reusableCount(proof, candidates)
		if !needed {
			continue
		}
		if count == nil {
			var err error
			delete(p.counts, name)
			count, err = proof.countTable(ctx, candidates.Table, p.roomToRemember())
			if err != nil {
				return err
			}
			if count.census.HasSurplus(name) {
				count.included = nil
				withSurplus = append(withSurplus, count)
			} else {
				p.counts[name] = count
			}
		}
		proof.counts[name] = count
	}

	// A surplus may be rows that were committed during the count. A second proof has those in its tally or its log.
	if len(withSurplus) > 0 {
		after, err := p.prove(ctx)
		if err != nil {
			return err
		}
		for _, count := range withSurplus {
			count.laterProof = after
		}
	}

	maps.Copy(p.counts, proof.counts) // a count with a surplus is complete only now
	return nil
}

func (p *Prover) roomToRemember() int {
	room := maxRemembered
	for _, count := range p.counts {
		room -= len(count.included)
	}
	return room
}

// reusableCount reports whether the verdict on some candidate depends on a count of its table. If so, earlier is a
// cached count that will do, or nil if a new one must be made.
func (p *Prover) reusableCount(proof *Proof, candidates Candidates) (earlier *rowCount, needed bool) {
	t := candidates.Table.Table()
	earlier = p.counts[t.String()]

	for i := range candidates.Rows {
		row := &candidates.Rows[i]
		name, traits, hasKey := proof.keyCensus.CandidateTraits(t, row)
		if !hasKey || !proof.keyCensus.NeedsCount(name, row.ID, traits) { // a count could not change its verdict
			continue
		}
		verdict := decide(proof.evidence(Row{Table: name, ID: row.ID, Created: row.Created}))
		if verdict.Status != Delivered { // the row is kept, whatever a count would find
			continue
		}
		if earlier == nil || !earlier.servesFor(name, row, traits) {
			return nil, true
		}
		needed = true
	}
	return earlier, needed
}

// countTable lists the id and the creation time of every row of a table, and counts them. It remembers up to room
// of them.
func (p *Proof) countTable(ctx context.Context, table source.MaintainedTable, room int) (*rowCount, error) {
	began := time.Now()
	audit := NewAudit(p, Cleanup{})
	t := table.Table()
	name := t.String()
	audit.AddTable(t)
	count := &rowCount{census: audit.census}

	var page source.CandidatePage
	for !page.Done {
		var err error
		page, err = table.Candidates(ctx, source.CandidateQuery{After: page.Next, Limit: countPageSize})
		if err != nil {
			return nil, err
		}
		for i := range page.Rows {
			row := &page.Rows[i]
			standing := p.standingOf(name, row)
			count.census.AddCandidate(t, row, standing)
			if standing == tally.Doubtful { // it may hide a surplus, which a later count could reveal
				count.included, room = nil, 0
			}
			if len(count.included) < room {
				count.included = append(count.included, hashCandidate(row))
			}
		}
	}
	if took := time.Since(began); took > quickCount {
		count.expires = time.Now().Add(countLifetime * took)
		p.countTime += took
	}
	slices.Sort(count.included)
	return count, nil
}

// standingOf is standing for a candidate, about which the source may have a doubt of its own.
func (p *Proof) standingOf(table string, row *source.Candidate) tally.Standing {
	match := p.state.ledger.Lookup(table, row.ID, row.Created)
	standing := p.standing(table, row.ID, match)
	if standing == tally.Ordinary && (match.InGap || row.Doubt != "") {
		return tally.Doubtful // the row is kept anyway, and may explain a surplus
	}
	return standing
}
