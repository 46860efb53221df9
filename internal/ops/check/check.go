// Package check predicts what the next start would do, so that a problem is found before a deployment finds it.
//
// [Run] is `outboxd check`. A running instance repeats some of its tests: a standby calls [Standby], and a start logs
// its findings with [LogKafkaWarnings]. A [FirstStart] also refuses the settings that a new table must not start with.
//
// Decisions are made on a result's id, status, fault and subject, never on its text. One cause gives one failure:
//
//   - A step that needs a working database or working brokers does not run without them.
//   - Some checks run before their prerequisite's result is known, so that frozen servers cost one timeout in all. Each
//     names what it depends on in the table dependencies, and the report omits what a prerequisite's problem explains.
//   - Results with the same id and [preflight.Result.Subject] are one problem, found by several steps.
package check

import (
	"context"
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Run verifies everything that a run needs, without changing anything. It returns an error only if the checks could
// not start. The last results preview the records that rows would become. If showPayload is set, they include the
// value.
//
// This goroutine makes all calls to the database, one at a time, so that a user with a low connection limit suffices.
// The other servers are checked meanwhile. No check changes anything, so they need no order among themselves.
func Run(ctx context.Context, p *wiring.Parts, showPayload bool, log *zap.Logger) ([]preflight.Result, error) {
	var tables []*source.Table
	db, err := newCheckedSource(p, func(t *source.Table) { tables = append(tables, t) }, log)
	if err != nil {
		return nil, err
	}
	store := p.NewStore(log)
	defer store.Close() //nolint:errcheck // it was only read

	unlimited := ctx // for checkRecovery, which has its own time limit
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(p.Config))
	defer cancel()
	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()
	servers := startServerChecks(ctx, steps, p, store)

	// The database.
	recallColumns(steps, p, servers)
	disconnect := db.ReuseConnections()
	defer disconnect()
	results := checkSource(ctx, p, db, servers.loaded) // fills tables
	if p.RecoversAutomatically() {                     // checkRecovery reports whether that would work
		results = slices.DeleteFunc(results, func(r preflight.Result) bool { return errors.Is(r.Err, database.ErrFailoverLosesPosition) })
	}
	for _, t := range tables {
		results = append(results, mappingResult(p.Config, p.Config, t))
	}
	var workingDB database.Database // nil if the database has failed its checks
	if !slices.ContainsFunc(results, preventsLaterChecks) {
		workingDB = db
		results.add(checkMaintenance(ctx, p, db, log)...)
		results.add(checkConnections(ctx, p.Config, db, servers.loaded)...)
	}

	// What the remaining checks need from the database.
	stored := checkStore(ctx, p, servers.store(), servers.traces, workingDB)
	var newest newestRows
	var samples []database.RowSample
	var holder holderLabels
	var move []preflight.Result
	if workingDB != nil {
		move = checkMove(ctx, p, servers.store().saved, tables)
		results.add(move...)
		results.add(checkReusedIDs(ctx, p.Config, db, servers.store().saved, tables)...)
		results.add(checkKeptRows(ctx, wiring.Maintenance{Parts: p, Log: log, DB: db}, store, servers.store().saved)...)
		newest.rows, newest.err = db.NewestRows(ctx)
		if len(newest.rows) > 0 {
			samples = sampleRows(ctx, p.Config, db, servers.store())
		}
		if servers.kafkaWorks() {
			holder, _ = db.HeldLabels(ctx, LeaseLabels(p.Config)) // other checks report an unreachable database
		}
	}

	start := newStart{config: p.Config}
	if state := servers.store(); state.readable() && !slices.ContainsFunc(stored, hasLostPosition) {
		start, _ = findNewStart(ctx, p.Config, workingDB, state.saved.Position, tables) // other checks report an error
	}

	disconnect() // the remaining checks have sources of their own
	if workingDB != nil {
		results.add(checkZones(ctx, p, db, tables)...)
	}
	var expiring []preflight.Result
	if workingDB != nil && servers.kafkaWorks() {
		expiring = start.expiringRows(ctx, p)
	}
	results.add(checkLargeObjects(ctx, p, newest.rows)...)

	// The other servers, and the stored state.
	results.add(slices.Concat(servers.brokers(), servers.registry())...)
	results.revise(stored...)
	results.add(slices.Concat(servers.checkpointACLs(), servers.deadLetters(), checkTenantIsolation(p),
		servers.warnings(), servers.eventACLs())...)

	// The events. None of these results is a failure that would make checkRecovery pointless, so it runs meanwhile.
	records := startIf(steps, workingDB != nil, func() []preflight.Result {
		return append(previews(ctx, p, newest, servers.checkTopic, showPayload), tryRecentRows(ctx, p, samples, servers.checkTopic)...)
	})
	existing := startIf(steps, servers.kafkaWorks(), func() []preflight.Result {
		started := start
		started.ends = savedEnds(ctx, p, servers.store().saved)
		return started.compareRecords(ctx, p, slices.Concat(newest.rows, recentRows(samples)))
	})
	polled := ahead.Start(steps, func() poller.Report {
		if !servers.kafkaWorks() {
			return poller.Report{}
		}
		return poller.Find(ctx, p, db, samples, showPayload)
	})
	changedTopics := ahead.Start(steps, func() []preflight.Result { return checkChangedTopics(ctx, p, holder, servers.loaded) })
	var forecast []preflight.Result
	if p.PublishesToKafka() && !results.anyFailed() && move == nil { // after a move, no row would match a record
		forecast = checkRecovery(unlimited, p, start, results)
	}
	results.add(slices.Concat(start.withPollersPartitioner(existing(), polled()), changedTopics(), forecast, records())...)
	if servers.store().saved.Position != "" && move == nil {
		suspectDeletion(results)
	}
	results.addExpiring(expiring)
	results.addPoller(p.Config, tables, polled())
	results.addChoices(start, polled())
	results.adviseForSink(p.Config)

	if p.HasPatterns() { // a pattern may match thousands of tables, so only the first results of each kind are kept
		return condense(results.shown(), len(p.Tables)), nil
	}
	return results.shown(), nil
}
