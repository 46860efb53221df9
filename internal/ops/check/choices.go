package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// A newStart describes the tables that a start would publish for the first time. Their key, topic and partitioner
// must not rest on a default that is probably wrong, so the start is refused until those are chosen. A table that the
// checkpoint has is never refused: its consumers have these records already.
//
// A new tenant of a pattern that the checkpoint has is not refused either. The choices were made for its pattern, and
// its migrations may have yet to add a column.
type newStart struct {
	config *config.Config
	all    []*source.Table // the connector's usable tables
	tables []*source.Table // those of them that start
	first  bool            // the connector has no position, so nothing has been published
	ends   evidence.Ends   // of the topics that it has written to; only Run sets them
}

// findNewStart returns the newStart of a connector that has saved a position, which may be empty. db is used only if
// there is one, and must then have been checked or validated.
func findNewStart(ctx context.Context, c *config.Config, db database.Database, saved source.Position, all []*source.Table) (newStart, error) {
	all = slices.SortedFunc(slices.Values(all), func(a, b *source.Table) int { return strings.Compare(a.String(), b.String()) })
	if saved == "" {
		return newStart{config: c, all: all, tables: all, first: true}, nil
	}
	s := newStart{config: c, all: all}
	if db == nil || saved.Unfinished() != nil {
		return s, nil //nolint:nilerr // such a position lists no tables
	}
	added := db.CompareTables(saved).Added
	if len(added) == 0 {
		return s, nil
	}
	covered, err := db.CoveredTables(ctx, saved) // a table may only have been renamed, or be listed in another way
	if fault.As(err) != nil {
		return s, nil //nolint:nilerr // the position's validation reports it
	}
	if err != nil {
		return s, err
	}
	for _, t := range all {
		isAdded := slices.ContainsFunc(added, func(entry string) bool { return tenant.Includes(entry, t.String()) })
		if isAdded && !slices.Contains(covered, t.String()) {
			s.tables = append(s.tables, t)
		}
	}
	if len(s.choices(poller.Report{})) == 0 {
		return s, nil
	}

	// A standby has read the definitions when it started, and the operator may have added the missing column since.
	for i, t := range s.tables {
		if current, err := db.Definition(ctx, t.TableName); err == nil {
			s.tables[i] = current
		}
	}
	return s, nil
}

// choices returns the open choices of keys and topics.
func (s newStart) choices(found poller.Report) []routing.Choice {
	return routing.OpenChoices(s.config, s.all, s.tables, func(t *source.Table) (string, bool) {
		return found.Keys[t.String()], poller.MayHave(s.config, t)
	})
}

// failures returns a failure for each of the choices.
func failures(choices []routing.Choice) (results []preflight.Result) {
	for _, choice := range choices {
		results = append(results, preflight.Fail(mappingCheck, choice.Found, choice.Fix))
	}
	return results
}

// addChoices makes a failure of each table's mapping that has open choices. They replace its warnings about the same.
func (all *report) addChoices(s newStart, found poller.Report) {
	choices := s.choices(found)
	for _, t := range s.tables {
		own := slices.DeleteFunc(slices.Clone(choices), func(choice routing.Choice) bool { return choice.Table != t })
		if len(own) == 0 {
			continue
		}
		settled := found.Settled[t.String()]
		if settled == nil {
			settled = s.config
		}
		var clauses []string
		var fix fault.Advice
		for _, choice := range own {
			clauses, fix = append(clauses, choice.Found), fault.Join(fix, choice.Fix)
			if chosen, err := settled.WithEvent(t.Schema, t.Name, map[string]string{choice.Variable: choice.Default}); err == nil {
				settled = chosen
			}
		}
		r := mappingResult(s.config, settled, t)
		r.Status, r.Found = preflight.StatusFail, strings.Join(append(clauses, r.Found), "; ")
		all.add(withFix(r, fix, r.Fix.Advice()))
	}
}

// ownTopics returns the topics to which the starting tables are known to publish. rows may be of any table.
func (s newStart) ownTopics(rows []source.Row) []string {
	var topics eventTopics
	for _, t := range s.tables {
		mapping, _ := routing.Describe(s.config, t) // it is usable
		name := strings.NewReplacer("{schema}", t.Schema, "{table}", t.Name).Replace(mapping.Topic)
		if !strings.ContainsAny(name, `{$\`) && !slices.Contains(topics.own, name) {
			topics.own = append(topics.own, name)
		}
	}
	topics.addRows(s.config, slices.DeleteFunc(slices.Clone(rows), func(row source.Row) bool {
		return !slices.ContainsFunc(s.tables, func(t *source.Table) bool { return t.String() == row.Table.String() })
	}))
	return topics.own
}

const partitionerVariable = "OUTBOXD_KAFKA_PARTITIONER"

// choosesPartitioner reports whether the start must be refused if its topics have another producer's partitioning.
func (s newStart) choosesPartitioner() bool {
	c := s.config
	return (s.first || len(s.tables) > 0) && c.PublishesToKafka() && c.IsDefault(partitionerVariable) && !routing.RowsNamePartition(c)
}

// compareRecords is compareExistingRecords, with a failure in place of each warning that refuses the start. rows are
// the newest of the tables, as far as they are known.
func (s newStart) compareRecords(ctx context.Context, p *wiring.Parts, rows []source.Row) []preflight.Result {
	topics := configuredTopics(s.config)
	topics.addRows(s.config, rows)
	topics.ends = s.ends
	starting := s.ownTopics(rows)
	topics.own = append(topics.own, starting...)
	results := compareExistingRecords(ctx, p, topics)
	if !s.choosesPartitioner() {
		return results
	}
	if s.first { // logical messages have topics too
		starting = topics.own
	}
	for i, r := range results {
		if other, ok := errors.AsType[*partitionerMismatch](r.Err); ok && slices.Contains(starting, other.topic) {
			results[i] = s.partitionerFailure(r.Found, other.actual.String(), other.conflict)
		}
	}
	return results
}

// withPollersPartitioner adds a failure to the results of compareRecords if only the comparison of a poller's records
// has found its partitioner. That needs fewer keys.
func (s newStart) withPollersPartitioner(results []preflight.Result, found poller.Report) []preflight.Result {
	if found.Partitioner == "" || !s.choosesPartitioner() || report(results).anyFailed() {
		return results
	}
	results = slices.DeleteFunc(results, func(r preflight.Result) bool { return r.ID == partitionerCheckID && passed(r) })
	return append(results, s.partitionerFailure(
		fmt.Sprintf("the poller's records were partitioned with %s, so new events could overtake unconsumed ones on another partition", found.Partitioner),
		found.Partitioner, ""))
}

// partitionerFailure is for records that were partitioned with actual. conflict is a topic whose keys that would move.
func (s newStart) partitionerFailure(found, actual, conflict string) preflight.Result {
	keep := fault.Do("Set %s=%s to keep those keys on their partitions.", partitionerVariable, actual)
	switch {
	case !s.first:
		keep = fault.Do("That partitioner would move the keys of the other tables. To keep all keys in place, give the new table a connector of its own with %s.", actual)
	case conflict != "":
		keep = fault.Do("That partitioner would move the keys of topic %q.", conflict)
	}
	return preflight.Fail(partitionerCheckID, found, keep,
		fault.Do("To move them, stop the earlier producer, let the consumers catch up, and set %s=%s.", partitionerVariable, s.config.Kafka.Partitioner))
}

// maxShownChoices limits the failures in one fault. Each tenant of a pattern may have its own.
const maxShownChoices = 10

// choiceError returns one fault with all the failures. other is another fault that would refuse the start, or nil.
func choiceError(failures []preflight.Result, other *fault.Error) error {
	failures = failures[:min(len(failures), maxShownChoices)]
	if other == nil {
		other = fault.New(fault.CodeStartChoice, fault.ExitConfig, nil, failures[0].Found, failures[0].Fix.Advice())
		failures = failures[1:]
	}
	for _, r := range failures {
		other.Add(fault.Detail("Also, %s.", r.Found), r.Fix.Advice())
	}
	return other
}
