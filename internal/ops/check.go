// Package ops implements the operator commands that work without a running instance: check, setup, list,
// checkpoint, skip and purge.
package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// Check verifies everything that a run needs, without changing anything. It returns an error only if the checks could
// not start. The last results preview the records that rows would become. If showPayload is set, they include the
// value.
func Check(ctx context.Context, c *config.Config, showPayload bool, log *zap.Logger) ([]preflight.Result, error) {
	var mappings []preflight.Result // how each table's columns map to a record
	db, err := newCheckedSource(c, func(r preflight.Result) { mappings = append(mappings, r) }, log)
	if err != nil {
		return nil, err
	}
	unlimited := ctx // for checkRecovery, which has its own time limit
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(c))
	defer cancel()

	// The database.
	results := withAllGrants(ctx, c, db, db.Check(ctx)) // fills mappings
	if c.RecoversAutomatically() {
		excuseLostSlot(results) // turns that failure into a warning, in place
	}
	results = append(results, mappings...)
	var workingDB components.Database // nil if the database has failed its checks
	if !slices.ContainsFunc(results, preventsLaterChecks) {
		workingDB = db
		results = append(results, checkMaintenance(ctx, c, log)...)
	}

	// The other servers, and the stored state.
	kafkaWorks := false
	if c.Sink == "kafka" {
		brokers := kafka.Check(ctx, components.Kafka(c))
		kafkaWorks = !anyFailed(brokers)
		results = append(results, brokers...)
	}
	results = append(results, checkRegistry(ctx, c)...)
	// The checks of the store know the checkpoint, so their results may replace earlier ones with the same id.
	stored := checkStore(ctx, c, workingDB, log)
	results = supersede(results, settlePublication(results, stored))
	if c.Checkpoint.Topic != "" {
		results = append(results, checkCheckpointACLs(ctx, c))
	}
	results = append(results, checkDeadLetters(ctx, c)...)
	results = append(results, checkTenantIsolation(c)...)
	results = append(results, kafkaWarnings(ctx, c)...)

	// The events. Their previews are listed last.
	var records []preflight.Result
	if workingDB != nil {
		records = previews(ctx, c, db, showPayload)
	}
	if kafkaWorks {
		results = append(results, checkEventTopics(ctx, c, workingDB)...)
	}
	if kafkaWorks && workingDB != nil {
		results = append(results, checkChangedTopics(ctx, c, db, slices.Concat(results, records))...)
	}
	if c.Sink == "kafka" && !anyFailed(results) {
		results = append(results, checkRecovery(unlimited, c, results)...)
	}

	if c.HasPatterns() { // a pattern may match thousands of tables, so only the first results of each kind are kept
		results = condense(results, len(c.Tables))
	}
	return append(withFixes(results), records...), nil
}

const publicationCheck = "pg.publication"

// preventsLaterChecks reports whether r is a failure after which the database cannot be examined any further. A
// publication that lacks a table is not one, so that the table's privileges are reported along with it.
func preventsLaterChecks(r preflight.Result) bool {
	return r.Status == preflight.Fail && r.ID != publicationCheck
}

// settlePublication replaces a failure of the publication in earlier with the result that knows the checkpoint, and so
// knows which tables are new. It returns the rest of stored, the results of checkStore.
func settlePublication(earlier, stored []preflight.Result) []preflight.Result {
	failure := indexOfFailure(earlier, publicationCheck)
	settled := slices.IndexFunc(stored, func(r preflight.Result) bool { return r.ID == publicationCheck })
	if failure < 0 || settled < 0 {
		return stored
	}
	earlier[failure] = stored[settled]
	return slices.Delete(stored, settled, settled+1)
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

// passed returns a result with the status OK.
func passed(id, found string) preflight.Result {
	return preflight.Result{Status: preflight.OK, ID: id, Found: found}
}

// warningFor is preflight.Failed for an error that does not prevent a start.
func warningFor(id string, err error) preflight.Result {
	r := preflight.Failed(id, err)
	r.Status = preflight.Warn
	return r
}

func anyFailed(results []preflight.Result) bool {
	return slices.ContainsFunc(results, func(r preflight.Result) bool { return r.Status == preflight.Fail })
}

// indexOfFailure returns the index of the first failure with an ID, or -1.
func indexOfFailure(results []preflight.Result, id string) int {
	return slices.IndexFunc(results, func(r preflight.Result) bool { return r.ID == id && r.Status == preflight.Fail })
}

// withFixes puts each finding on one line and adds a default fix to each problem that has none.
func withFixes(results []preflight.Result) []preflight.Result {
	for i := range results {
		r := &results[i]
		r.Found = strings.Join(strings.Fields(r.Found), " ")
		if r.Status != preflight.OK && len(r.Fix) == 0 {
			r.Fix = []string{defaultFix(r.ID)}
		}
	}
	return results
}

// defaultFix returns general advice for a check whose id is "part.check", such as "pg.reachable".
func defaultFix(id string) string {
	part, check, _ := strings.Cut(id, ".")
	server := map[string]string{"pg": "a PostgreSQL primary", "mysql": "a MySQL or MariaDB server"}[part]
	switch {
	case server != "" && check != "reachable":
		return "The database in OUTBOXD_SOURCE_URL was reached, but this check failed with the error above. " +
			"See the server's log, then run outboxd check again."
	case server != "":
		return "Check host and port in OUTBOXD_SOURCE_URL: " + server +
			" must listen there and be reachable from this host."
	case part == "table":
		return "Check that OUTBOXD_MAINTENANCE_URL, or OUTBOXD_SOURCE_URL if that is not set, reaches the primary, then run outboxd check again."
	case part == "kafka":
		return "Check OUTBOXD_KAFKA_BROKERS: Kafka must listen there and be reachable from this host."
	}
	return "Check that the store in OUTBOXD_CHECKPOINT can be read and written."
}

// mappingResult describes how a table's columns map to a record.
func mappingResult(m transform.Mapping, unused []string) preflight.Result {
	r := preflight.Result{Status: preflight.OK, ID: "table.mapping"}
	r.Found = fmt.Sprintf("%s: id %q, key %q, value %q, topic %s, headers %s",
		m.Table, m.ID, cmp.Or(m.AggregateID, m.ID), m.Payload, m.Topic, cmp.Or(strings.Join(m.Headers, ","), "none"))
	if m.Filter != "" {
		r.Found += ", only rows whose " + m.Filter
	}
	if len(unused) > 0 {
		r.Found += "; not published: " + strings.Join(unused, ", ")
	}
	if m.Warning != "" {
		r.Status = preflight.Warn
		r.Fix = []string{m.Warning}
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
	return []preflight.Result{passed(id, found)}
}

// checkDeadLetters checks that events can be parked, that is, written to the dead-letter topic.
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
