package recovery

import (
	"bytes"
	"context"
	"strconv"

	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
)

const (
	// recentRows of the rows that were read are compared anyway, because a late commit usually lies among them.
	recentRows = 20_000
	// A partition is read from tailFactor offsets for each compared event, plus tailMargin, before its end. That leaves
	// room for duplicates, transaction markers and some records of other producers.
	tailFactor = 3
	tailMargin = 1000
	// maxTailHashes limits the memory for each topic. Further events are taken to be in every partition.
	maxTailHashes = 100_000
)

// A shortcut implements gapScope. It keeps the first rows of each table out of the comparison, as long as the checkpoint
// can be expected to account for them, and afterwards verifies that it does. From the first other row on, every row is
// compared, so the order of the missing rows is checked against all that follow them.
type shortcut struct {
	selector *Selector
	columns  func(*source.Table) (id, created string, err error)

	tables  map[string]*passedRows
	current *passedRows
	tails   map[string]*tail // by topic
	inLog   bool             // the log may have a row that was passed

	// These select the compared rows again.
	horizon  *horizon // nil except on Postgres
	lowestID *int64
	textIDs  bool
}

// passedRows describes the rows of one table that were not compared.
type passedRows struct {
	table  *source.Table
	name   string
	column int // of the id
	ended  bool

	passable, passed []bool             // by tally.Census.Group
	leftOut          map[bool]proof.Row // an example for each value of ledger.Match.Listed
}

// tail holds where the compared events of a topic belong.
type tail struct {
	hashes   []uint32
	anywhere int64
}

// newShortcut must be called before the tables are listed.
func (r *recoverer) newShortcut(ctx context.Context, selector *Selector) (s *shortcut, err error) {
	s = &shortcut{selector: selector, columns: components.IDColumns(r.cfg), tables: map[string]*passedRows{}, tails: map[string]*tail{}}
	if pg, ok := r.db.(*postgres.Source); ok {
		s.horizon = &horizon{}
		s.horizon.xid, s.horizon.relations, err = pg.Horizon(ctx)
	}
	return s, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
}

// enter makes t the current table.
func (s *shortcut) enter(t *source.Table) error {
	id, _, err := s.columns(t)
	s.current = &passedRows{table: t, name: t.String(), column: t.Column(id), leftOut: map[bool]proof.Row{}}
	s.current.passable = s.selector.Audit.Steady(t, recentRows)
	s.current.passed = make([]bool, len(s.current.passable))
	s.current.ended = s.current.column < 0
	s.textIDs = s.textIDs || s.current.ended || t.Columns[s.current.column].Kind != source.Number
	s.tables[s.current.name] = s.current
	return err
}

// pass reports whether a row needs no comparison. If so, it has been added to the audit and the plan.
func (s *shortcut) pass(listed *source.Listed) (bool, error) {
	if s.current == nil || s.current.table != listed.Table {
		if err := s.enter(listed.Table); err != nil {
			return false, err
		}
	}
	t, audit := s.current, s.selector.Audit
	if t.ended {
		return false, nil
	}
	row := proof.Row{Table: t.name, ID: listed.Values[t.column].Data, Created: listed.Made}
	group := audit.Group(t.name, row.ID, audit.Mark(&listed.Row))
	m := s.selector.Ledger.Lookup(t.name, row.ID, row.Created)
	wasLeftOut := m.AtStart && (m.Listed || group < 0)
	wasSkipped := m.Kind == ledger.Skipped && m.Listed
	wasRead := group >= 0 && t.passable[group] && (m == ledger.Match{} || wasSkipped)
	if !wasLeftOut && !wasRead {
		t.ended = true
		return false, nil
	}
	audit.AddRow(&row, &listed.Row)
	if wasRead {
		t.passed[group] = true
	} else if _, known := t.leftOut[m.Listed]; !known {
		row.ID = bytes.Clone(row.ID)
		t.leftOut[m.Listed] = row
	}
	return true, s.selector.omitUncompared(row, wasRead)
}

// compared notes an event that was added to the comparison.
func (s *shortcut) compared(e *compare.Event) {
	if s.tails[e.Topic] == nil {
		s.tails[e.Topic] = &tail{}
	}
	if t := s.tails[e.Topic]; e.PartitionHash >= 0 && len(t.hashes) < maxTailHashes {
		t.hashes = append(t.hashes, uint32(e.PartitionHash))
	} else {
		t.anywhere++
	}
	row := e.Origin
	if row.InLog {
		if t := s.tables[row.Table]; t != nil {
			group := s.selector.Audit.Group(row.Table, row.ID, row.Mark)
			mayBeLeftOut := len(t.leftOut) > 0 && s.selector.Ledger.Lookup(row.Table, row.ID, row.Created).AtStart
			s.inLog = s.inLog || mayBeLeftOut || (group >= 0 && t.passed[group])
		}
		return
	}
	if s.horizon != nil {
		s.horizon.include(e.Tx)
	}
	id, err := strconv.ParseInt(string(row.ID), 10, 64)
	s.textIDs = s.textIDs || err != nil
	if s.lowestID == nil || id < *s.lowestID {
		s.lowestID = &id
	}
}

// holds reports, after the last row, whether the checkpoint accounts for every row that was passed.
func (s *shortcut) holds() bool {
	audit, p := s.selector.Audit, s.selector.Proof
	for name, t := range s.tables {
		for group, passed := range t.passed {
			if passed && !audit.AllRead(name, group) {
				return false
			}
		}
		for _, row := range t.leftOut {
			if proof.Decide(audit.Evidence(p, row)).Status != proof.Excluded {
				return false
			}
		}
		if p.MayAllBeParked(name) {
			return false
		}
	}
	return !s.inLog
}

// trim limits the extents to the records that the compared events can be expected among.
func (s *shortcut) trim(extents []kafkaconn.Extent) {
	events := map[string][]int64{} // by topic and partition
	for _, e := range extents {
		events[e.Topic] = append(events[e.Topic], s.tails[e.Topic].anywhere)
	}
	for topic, partitions := range events {
		for _, hash := range s.tails[topic].hashes {
			partitions[hash%uint32(len(partitions))]++
		}
	}
	for i, e := range extents {
		extents[i] = e.From(e.Stable - tailFactor*events[e.Topic][e.Partition] - tailMargin)
	}
}

// bounds returns a listing of at least the compared rows, and on Postgres of all that were committed since.
// oneTable means that the connector has a single outbox table.
func (s *shortcut) bounds(oneTable bool) source.Listing {
	switch {
	case s.horizon != nil:
		return source.Listing{Where: s.horizon.condition()}
	case oneTable && !s.textIDs && s.lowestID != nil:
		return source.Listing{FromID: strconv.FormatInt(*s.lowestID, 10)}
	}
	return source.Listing{}
}

// isIntact reports whether the tables still have every row that was read.
func isIntact(census *tally.Census, tables []string) bool {
	for _, name := range tables {
		if !census.Summary(name).Intact {
			return false
		}
	}
	return true
}
