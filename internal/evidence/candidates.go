package evidence

import (
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	countPageSize = 10_000
	// countAhead is the number of rows up to which a count takes in the next spans too. Purging would otherwise count
	// some small spans in every pass.
	countAhead = 30_000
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
//
// The census covers the spans that hold the candidates, if an index serves their keys. That can only clear them. If it
// finds a surplus, or a candidate is in no span, the whole table is counted.
type Candidates struct {
	Table database.MaintainedTable
	Rows  []database.Candidate
}

// rowCount is the result of counting one table's rows, or those of some spans.
type rowCount struct {
	census     *tally.Census
	runs       []tally.Run // the spans that were counted; nil for the whole table
	laterProof *Proof      // made after the count; nil if the count has found no surplus
	expires    time.Time   // until then it serves for any row; zero if it was quick
	// included has the sorted hashes of the first rows of a count without a surplus. It serves for those rows at any
	// time: a surplus that a later count found would consist of other rows.
	included []uint64
	room     int // the most hashes that included may have
}

func hashCandidate(row *database.Candidate) uint64 {
	return extendHash(uint64(row.Created.UnixMicro()), maphash.Bytes(contentSeed, row.ID))
}

// servesFor reports whether the count can replace a new one for a row.
func (c *rowCount) servesFor(table string, row *database.Candidate, traits tally.Traits) bool {
	_, included := slices.BinarySearch(c.included, hashCandidate(row))
	if !included && !time.Now().Before(c.expires) {
		return false
	}
	if c.runs != nil {
		return c.census.IsInRuns(table, row.ID, traits, c.runs)
	}
	return c.census.IsUpToLastSpan(table, row.ID, traits)
}

// VerdictFor returns the status of a row without a look at Kafka.
func (p *Proof) VerdictFor(t *source.Table, candidate *database.Candidate) Verdict {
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
func (p *Proof) evidenceOfNeverRead(t *source.Table, candidate *database.Candidate, row Row) tally.Finding {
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

// countRows gives the proof a count of each table whose candidates need one, unless a count of their spans clears them.
func (p *Prover) countRows(ctx context.Context, proof *Proof, listed []Candidates) error {
	proof.counts = map[string]*rowCount{}
	var withSurplus []*rowCount
	for _, candidates := range listed {
		name := candidates.Table.Table().String()
		rows := proof.needingCount(candidates)
		if len(rows) == 0 {
			continue
		}
		count := p.counts[name]
		if count == nil || slices.ContainsFunc(rows, func(r keyedRow) bool { return !count.servesFor(name, r.Candidate, r.traits) }) {
			delete(p.counts, name)
			cleared, err := p.clearBySpans(ctx, proof, candidates.Table, rows)
			if err != nil {
				return err
			}
			if cleared {
				continue
			}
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
		if count.runs == nil {
			proof.counts[name] = count
		}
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

// keyedRow is a candidate with its key in the tally.
type keyedRow struct {
	*database.Candidate
	traits tally.Traits
}

// needingCount returns the candidates whose verdict depends on a count.
func (p *Proof) needingCount(candidates Candidates) (rows []keyedRow) {
	t := candidates.Table.Table()
	for i := range candidates.Rows {
		row := &candidates.Rows[i]
		name, traits, hasKey := p.keyCensus.CandidateTraits(t, row)
		if !hasKey || !p.keyCensus.NeedsCount(name, row.ID, traits) { // a count could not change its verdict
			continue
		}
		verdict := decide(p.evidence(Row{Table: name, ID: row.ID, Created: row.Created}))
		if verdict.Status == Delivered { // any other row is kept, whatever a count would find
			rows = append(slices.Grow(rows, len(candidates.Rows)-i), keyedRow{row, traits})
		}
	}
	return rows
}

// clearBySpans counts the spans that hold some rows, and reports whether that makes a count of the table needless.
func (p *Prover) clearBySpans(ctx context.Context, proof *Proof, table database.MaintainedTable, rows []keyedRow) (cleared bool, _ error) {
	name := table.Table().String()
	count, err := proof.countSpans(ctx, table, rows, p.roomToRemember())
	if count == nil {
		return false, err
	}
	if !count.census.HasSurplus(name) {
		p.counts[name] = count
		return true, nil
	}

	// The surplus may be in a span without a candidate. Or the span may have gained rows during the count, as is usual
	// for the newest ones. It has then gained them for a count of the table too, which would show nothing against it.
	for _, row := range rows {
		if found := count.census.FindCandidate(name, row.ID, row.traits); found != tally.Surplus && found != tally.NeverRead {
			continue
		}
		if count.laterProof == nil {
			if count.laterProof, err = p.prove(ctx); err != nil {
				return false, err
			}
		}
		if count.census.Unchanged(&count.laterProof.eventualTally, name, row.ID, row.traits) {
			return false, nil
		}
	}
	if count.runs = count.census.BeforeSurplus(name, count.runs); count.runs != nil {
		p.counts[name] = count
	}
	return true, nil
}

// countSpans is countTable for the spans that hold some rows. It returns nil if they cannot be counted by themselves.
func (p *Proof) countSpans(ctx context.Context, table database.MaintainedTable, rows []keyedRow, room int) (*rowCount, error) {
	t := table.Table()
	name := t.String()
	keys := make([]int64, len(rows))
	unseen := make(map[uint64]*database.Candidate, len(rows))
	for i, row := range rows {
		keys[i], _ = p.keyCensus.Key(name, row.ID, row.traits)
		unseen[hashCandidate(row.Candidate)] = row.Candidate
	}
	count := p.newCount(t, room)
	var ok bool
	if count.runs, ok = p.keyCensus.RunsOf(name, keys, countAhead); !ok {
		return nil, nil
	}

	defer p.finishCount(count, time.Now())
	for _, run := range count.runs {
		complete, err := p.readRun(ctx, table, t, run, func(row *database.Candidate) {
			delete(unseen, hashCandidate(row))
			p.addToCount(count, t, name, row)
		})
		if !complete {
			return nil, err
		}
	}
	// A candidate can be outside the range of its span's values, if its creation time is a number in another unit.
	for _, row := range unseen {
		p.addToCount(count, t, name, row)
	}
	return count, nil
}

// readRun visits each row of a run once. It gives up if no index serves, or if a whole page has the same key.
func (p *Proof) readRun(ctx context.Context, table database.MaintainedTable, t *source.Table, run tally.Run, visit func(*database.Candidate)) (complete bool, _ error) {
	keyOf := func(row *database.Candidate) int64 {
		key, _ := p.keyCensus.CandidateKey(t, row)
		return key
	}
	for {
		column, first, last, ok := p.keyCensus.ValuesOf(t.String(), run)
		if !ok {
			return false, nil
		}
		rows, ok, err := table.ReadRange(ctx, database.ColumnRange{Column: column, First: first, Last: last}, countPageSize)
		if !ok || err != nil {
			return false, err
		}

		isLastPage := len(rows) < countPageSize
		if !isLastPage { // more rows may have its last key, so the next page begins with that
			next := keyOf(&rows[len(rows)-1])
			if next <= run.Low {
				return false, nil
			}
			run.Low = next
			for len(rows) > 0 && keyOf(&rows[len(rows)-1]) == next {
				rows = rows[:len(rows)-1]
			}
		}
		for i := range rows {
			visit(&rows[i])
		}
		if isLastPage {
			return true, nil
		}
	}
}

// countTable lists the id and the creation time of every row of a table, and counts them. It remembers up to room
// of them.
func (p *Proof) countTable(ctx context.Context, table database.MaintainedTable, room int) (*rowCount, error) {
	t := table.Table()
	name := t.String()
	count := p.newCount(t, room)
	defer p.finishCount(count, time.Now())

	var page database.CandidatePage
	for !page.Done {
		var err error
		page, err = table.Candidates(ctx, database.CandidateQuery{After: page.Next, Limit: countPageSize})
		if err != nil {
			return nil, err
		}
		for i := range page.Rows {
			p.addToCount(count, t, name, &page.Rows[i])
		}
	}
	return count, nil
}

func (p *Proof) newCount(t *source.Table, room int) *rowCount {
	audit := NewAudit(p, Cleanup{})
	audit.AddTable(t)
	return &rowCount{census: audit.census, room: room}
}

func (p *Proof) addToCount(count *rowCount, t *source.Table, name string, row *database.Candidate) {
	standing := p.standingOf(name, row)
	count.census.AddCandidate(t, row, standing)
	if standing == tally.Doubtful { // it may hide a surplus, which a later count could reveal
		count.included, count.room = nil, 0
	}
	if len(count.included) < count.room {
		count.included = append(count.included, hashCandidate(row))
	}
}

func (p *Proof) finishCount(count *rowCount, began time.Time) {
	if took := time.Since(began); took > quickCount {
		count.expires = time.Now().Add(countLifetime * took)
		p.countTime += took
	}
	slices.Sort(count.included)
}

// standingOf is standing for a candidate, about which the source may have a doubt of its own.
func (p *Proof) standingOf(table string, row *database.Candidate) tally.Standing {
	match := p.state.ledger.Lookup(table, row.ID, row.Created)
	standing := p.standing(table, row.ID, match)
	if standing == tally.Ordinary && (match.InGap || row.Doubt != "") {
		return tally.Doubtful // the row is kept anyway, and may explain a surplus
	}
	return standing
}
