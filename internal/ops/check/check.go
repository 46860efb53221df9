// Package check predicts what the next start would do, so that a problem is found before a deployment finds it.
package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/wiring/command"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// Run verifies everything that a run needs, without changing anything. It returns an error only if the checks could
// not start. The last results preview the records that rows would become. If showPayload is set, they include the
// value.
//
// This goroutine makes all calls to the database, one at a time, so that a user with a low connection limit suffices.
// The other servers are checked meanwhile. No check changes anything, so they need no order among themselves.
func Run(ctx context.Context, c *config.Config, showPayload bool, log *zap.Logger) ([]preflight.Result, error) {
	if failures := checkFiles(c); len(failures) > 0 { // the other checks would repeat them
		return failures, nil
	}

	var mappings []preflight.Result // how each table's columns map to a record
	db, err := newCheckedSource(c, func(r preflight.Result) { mappings = append(mappings, r) }, log)
	if err != nil {
		return nil, err
	}
	store := components.NewStore(c, log)
	defer store.Close() //nolint:errcheck // it was only read

	unlimited := ctx // for checkRecovery, which has its own time limit
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(c))
	defer cancel()
	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()
	servers := startServerChecks(ctx, steps, c, store)

	// The database.
	disconnect := components.ReuseConnections(db)
	defer disconnect()
	results := withAllGrants(ctx, c, db, db.Check(ctx)) // fills mappings
	results = withoutSlotSetup(ctx, results, db, servers.store)
	if c.RecoversAutomatically() {
		excuseLostSlot(results) // turns that failure into a warning, in place
	}
	results = append(results, mappings...)
	var workingDB components.Database // nil if the database has failed its checks
	if !slices.ContainsFunc(results, preventsLaterChecks) {
		workingDB = db
		results = append(results, checkMaintenance(ctx, c, db, log)...)
		results = append(results, checkConnections(ctx, c, db, servers.loaded)...)
	}

	// What the remaining checks need from the database.
	stored := checkStore(ctx, c, servers.store(), servers.traces, workingDB)
	var newest newestRows
	var holder holderLabels
	if workingDB != nil {
		newest.rows, newest.err = db.Newest(ctx)
		if servers.kafkaWorks() {
			holder, _ = readHolderLabels(ctx, c, db) // other checks report an unreachable database
		}
	}

	disconnect() // the remaining checks have sources of their own
	components.FindLargeObjects(c, func(r preflight.Result) { results = append(results, r) }).Watch(ctx, newest.rows)

	// The other servers, and the stored state.
	results = slices.Concat(results, servers.brokers(), servers.registry())
	// The checks of the store know the checkpoint, so their results may replace earlier ones with the same id.
	results = withoutRefutedPasses(supersede(results, settlePublication(results, stored)))
	results = slices.Concat(results, servers.checkpointACLs(), servers.deadLetters(), checkTenantIsolation(c),
		servers.warnings(), servers.eventACLs())

	// The events. None of these results is a failure that would make checkRecovery pointless, so it runs meanwhile.
	records := startIf(steps, workingDB != nil, func() []preflight.Result {
		return previews(ctx, c, newest, servers.checkTopic, showPayload)
	})
	existing := startIf(steps, servers.kafkaWorks(), func() []preflight.Result { return checkExistingRecords(ctx, c, newest.rows) })
	changedTopics := ahead.Start(steps, func() []preflight.Result { return checkChangedTopics(ctx, c, holder, servers.loaded) })
	var forecast []preflight.Result
	if c.Sink == "kafka" && !anyFailed(results) {
		forecast = checkRecovery(unlimited, c, results)
	}
	results = append(results, existing()...)
	results = slices.Concat(results, withoutRepeats(changedTopics(), slices.Concat(results, records())), forecast)

	if c.HasPatterns() { // a pattern may match thousands of tables, so only the first results of each kind are kept
		results = condense(results, len(c.Tables))
	}
	return append(withFixes(results), records()...), nil
}

// checkFiles reports the files without which no connection to Kafka or the Schema Registry can be made.
func checkFiles(c *config.Config) (failures []preflight.Result) {
	if c.Sink == "kafka" || c.Checkpoint.Topic != "" {
		if err := components.KafkaConn(c).CheckTLSFiles(); err != nil {
			failures = append(failures, preflight.Failed("kafka.reachable", err))
		}
	}
	if c.UsesRegistry() {
		if err := components.Registry(c).CheckFiles(); err != nil {
			failures = append(failures, preflight.Failed("registry.reachable", err))
		}
	}
	return failures
}

const publicationCheck = "pg.publication"

// preventsLaterChecks reports whether r is a failure after which the database cannot be examined any further. A
// publication that lacks a table is not one, so that the table's privileges are reported along with it.
func preventsLaterChecks(r preflight.Result) bool {
	return r.Status == preflight.Fail && r.ID != publicationCheck
}

// newCheckedSource returns a source that reports the mapping of each usable table that it validates.
func newCheckedSource(c *config.Config, report func(preflight.Result), log *zap.Logger) (components.Database, error) {
	var mapping transform.Mapping // of the table that was validated last
	validateMapping, err := components.TableValidator(c, func(m transform.Mapping) { mapping = m })
	if err != nil {
		return nil, err
	}
	validate := func(t *source.Table) error {
		if err := validateMapping(t); err != nil {
			return err
		}
		report(mappingResult(mapping, components.UnusedColumns(c, t)))
		return nil
	}
	return components.NewSource(c, c.Source.Login, validate, log)
}

func mappingResult(m transform.Mapping, unused []string) preflight.Result {
	r := finding.OK("table.mapping", fmt.Sprintf("%s: id %q, key %q, value %q, topic %s, headers %s",
		m.Table, m.ID, cmp.Or(m.AggregateID, m.ID), m.Payload, m.Topic, cmp.Or(strings.Join(m.Headers, ","), "none")))
	if m.Filter != "" {
		r.Found += ", only rows whose " + m.Filter
	}
	if len(unused) > 0 {
		r.Found += "; not published: " + strings.Join(unused, ", ")
	}
	if m.Warning != "" {
		r.Status = preflight.Warn
		finding.Advise(&r, advice.Do("%s", m.Warning))
	}
	return r
}

// checkRegistry checks the connection to the Schema Registry, if a table needs one.
func checkRegistry(ctx context.Context, c *config.Config) []preflight.Result {
	const id = "registry.reachable"
	if !c.UsesRegistry() {
		return nil
	}
	if err := components.Registry(c).Ping(ctx); err != nil {
		return []preflight.Result{preflight.Failed(id, err)}
	}
	found := fmt.Sprintf("the Schema Registry at %s responds", strings.Join(c.Registry.URLs, ", "))
	return []preflight.Result{finding.OK(id, found)}
}

// checkDeadLetters checks that events can be parked.
func checkDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	if !components.MayPark(c) {
		return nil
	}
	if kafka.CheckFeatures(components.Kafka(c)) != nil { // kafka.Check reports that
		return nil
	}
	results := kafka.CheckDeadLetterTopic(ctx, components.Kafka(c))
	if components.Parks(c) {
		return results
	}

	// Rejected events are not parked, so the dead-letter topic has only one use: with exactly-once delivery, events
	// wait there while their own topic is missing. A start does not need that, so a failure is only a warning.
	for i := range results {
		if r := &results[i]; r.Status != preflight.OK {
			r.Status = preflight.Warn
			r.Found += "; until this is fixed, a missing topic blocks all topics"
		}
	}
	return results
}

// checkTenantIsolation warns if an event of one tenant can stop them all.
func checkTenantIsolation(c *config.Config) []preflight.Result {
	if !c.HasPatterns() || c.Sink != "kafka" || c.OnReject != "stop" {
		return nil
	}
	if components.KafkaConn(c).EventHubs() { // it cannot keep dead letters
		return nil
	}
	return []preflight.Result{finding.Warn("table.tenants",
		"with OUTBOXD_ON_REJECT=stop, one tenant that lacks its topic or a column stops all tenants",
		advice.Do("To park such events while the other tenants continue, set OUTBOXD_ON_REJECT=dead-letter."))}
}
