package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"

	workers "github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

func idColumns(*source.Table) (id, created string, err error) { return "id", "", nil }

func tallyColumns(*source.Table) evidence.Columns {
	return evidence.Columns{ID: "id", Content: []string{"aggregate_id", "payload"}}
}

// purgeConnector corresponds to ops.PurgeConnector.
func (p *process) purgeConnector(c evidence.Config) purge.Connector {
	c.Log, c.DeadLetters, c.Columns = p.newSource(), p.newDeadLetters(), idColumns
	c.Counted = tallyColumns
	prover := evidence.New(c)
	return purge.Connector{
		Open:       func(context.Context) (database.Maintenance, error) { return maintenance{p: p}, nil },
		BeginProof: purge.ProofsOf(prover),
		Announce:   func(context.Context, time.Time) error { return nil },
		Losses:     noLosses{},
		FindsUnlogged: func(ctx context.Context, t *source.Table, ids []int64) bool {
			if found, _ := prover.FindsUnlogged(ctx, p.idTables(), t, ids); found {
				panic(fmt.Sprint("a false alarm for the rows ", ids)) // every row of the model is logged
			}
			return false
		},
	}
}

// idTables corresponds to wiring.Parts.NewIDTables.
func (p *process) idTables() *evidence.IDTables {
	query := func(t *source.Table) (database.IDQuery, bool) {
		return database.IDQuery{Table: t, Columns: []int{0}}, true
	}
	return &evidence.IDTables{DB: p.newSource(), Counted: tallyColumns, Query: query}
}

func (s *modelSource) IDIndex(context.Context, database.IDQuery) (database.IDIndex, bool, error) {
	list := func(ctx context.Context, ranges []database.KeyRange, _ int, visit func(*source.Row, bool)) error {
		return s.p.call(ctx, opQuery, func() error { // the table is smaller than a page
			for _, r := range s.db.rows {
				id := int64(r.id)
				if r.inTable() && slices.ContainsFunc(ranges, func(k database.KeyRange) bool { return k.First <= id && id <= k.Last }) {
					visit(&source.Row{Values: r.values}, false)
				}
			}
			return nil
		})
	}
	return database.IDIndex{List: list}, true, nil
}

// noLosses is an empty loss note. The model's Kafka loses no record.
type noLosses struct{}

func (noLosses) LoadLossNote(context.Context) (string, error) { return "", nil }
func (noLosses) SaveLossNote(_ context.Context, text string) error {
	panic("purging has found missing rows: " + text)
}

// purgeDuringLeases runs the purge worker as package app does, until the process ends.
func (p *process) purgeDuringLeases(feed *pipeline.Feed) {
	hooks := purge.Hooks{Purged: func(string, int) {}, Kept: func(string, purge.Counts) {}, Failed: func() {}, Succeeded: func() {}}
	connector := p.purgeConnector(evidence.Config{Next: feed.NextSaved})
	session := workers.NewSession(connector.Open)
	worker := purge.NewWorker(connector, session, 0, hooks, zap.NewNop())
	for {
		select {
		case <-p.ctx.Done():
			return
		case lease := <-feed.Leases():
			ctx, cancel := context.WithCancel(p.ctx)
			go func() {
				<-lease.Done()
				cancel()
			}()
			worker.Run(ctx)
			session.Close()
		}
	}
}

// purgeCommand is `outboxd purge --older-than 0s`.
func (w *world) purgeCommand() {
	p := w.newProcess("purge", operatorHost)
	_, err := purge.Run(p.ctx, p.purgeConnector(evidence.Config{Store: newModelStore(p), Wait: 250 * time.Millisecond}), purge.Options{
		BatchSize: 16, Select: func(*source.Table) (bool, error) { return true, nil }, Progress: func(string, int64) {},
	})
	p.exit(err)
}

// maintenance is a session for purging, its only table and that table's Deleter.
type maintenance struct {
	sourcetest.PlainTable // the methods for marking and partitions are not modelled
	p                     *process
}

func (m maintenance) Tables() []database.MaintainedTable { return []database.MaintainedTable{m} }
func (m maintenance) Reopen(context.Context) (database.Maintenance, error) {
	return nil, errors.ErrUnsupported
}
func (m maintenance) Survives(error) bool                                       { return false }
func (m maintenance) Close()                                                    {}
func (m maintenance) Table() *source.Table                                      { return outbox }
func (m maintenance) Deleter(context.Context, string) (database.Deleter, error) { return m, nil }

func (m maintenance) Candidates(ctx context.Context, q database.CandidateQuery) (page database.CandidatePage, err error) {
	after, _ := strconv.Atoi(q.After)
	err = m.p.call(ctx, opQuery, func() error {
		for _, r := range m.p.w.db.rows[after:] {
			if r.inTable() && len(page.Rows) < q.Limit {
				page.Rows, after = append(page.Rows, database.Candidate{ID: r.values[0].Data, Created: r.created}), r.id
			}
		}
		return nil
	})
	page.Next, page.Done, page.Resumable = strconv.Itoa(after), len(page.Rows) < q.Limit, true
	return page, err
}

func (m maintenance) Delete(ctx context.Context, rows []database.Candidate) (deleted int, err error) {
	w := m.p.w
	err = m.p.call(ctx, opDelete, func() error {
		for _, candidate := range rows {
			if r := w.db.row(candidate.ID); !r.purged {
				r.purged = true
				deleted++
				w.counts[occurrence("row purged by "+m.p.command)]++
				w.record(history.Event{Kind: history.Purge, Process: m.p.name, ID: r.idText()})
			}
		}
		return nil
	})
	return deleted, err
}
