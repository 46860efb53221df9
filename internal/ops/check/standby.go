package check

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Standby returns a fault if this instance could not publish where the active one can. Any other error means that
// it cannot tell yet. It changes nothing, and needs no lease.
//
// It runs those of Run's tests that a standby has not passed already by asking for the lease. Of their results it
// drops the ones that the active instance shares, because those must not block a rollout:
//
//   - The checkpoint shows which tables and objects the active instance uses. A lost position, a waiting tenant and
//     unpublished rows concern both instances, but a table that has yet to be added concerns only this one.
//   - The lease's labels show which other settings are the same. A topic that is missing under the same template, or
//     an ACL that the same user lacks, concerns both.
//
// tables are those that the standby's source has validated.
func Standby(ctx context.Context, p *wiring.Parts, tables []*source.Table) error {
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(p.Config))
	defer cancel()
	db, err := newCheckedSource(p, func(*source.Table) {}, zap.NewNop())
	if err != nil {
		return err
	}
	defer db.ReuseConnections()()
	store := p.NewStore(zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()

	// As in Run, only this goroutine uses the database.
	load := ahead.Start2(steps, func() (checkpoint.Checkpoint, error) { return command.LoadCommitted(ctx, store) })
	holder, labelsErr := db.HeldLabels(ctx, LeaseLabels(p.Config))
	saved, err := load()
	if err != nil {
		return fmt.Errorf("read the checkpoint in %s: %w", p.Checkpoint, err)
	}
	if labelsErr != nil {
		return labelsErr
	}

	s := standby{parts: p, db: db, tables: tables, saved: saved, holder: holder}
	checkServers := ahead.Start2(steps, func() ([]preflight.Result, error) { return s.checkServers(ctx) })
	problems, err := s.checkStart(ctx, store)
	if err != nil {
		return err
	}
	servers, err := checkServers()
	if err != nil {
		return err
	}
	problems = slices.Concat(problems, checkMigration(p, tables), checkZones(ctx, p, db, tables), servers, s.checkEvents(ctx),
		s.checkLargeObjects(ctx, tables))
	if ctx.Err() != nil { // a check that ran out of time proves nothing
		return fmt.Errorf("check the settings: %w", ctx.Err())
	}
	return standbyError(problems)
}

// standby compares a configuration with the active instance's.
type standby struct {
	parts  *wiring.Parts
	db     database.Database
	tables []*source.Table
	saved  checkpoint.Checkpoint
	holder holderLabels
	added  []string // the tables and patterns that a takeover would add; set by checkStart
}

func (s *standby) loaded() (checkpoint.Checkpoint, error) { return s.saved, nil }

// checkStart returns what would keep this instance from starting at the checkpoint.
func (s *standby) checkStart(ctx context.Context, store checkpoint.Store) ([]preflight.Result, error) {
	if s.saved.Intent() || s.saved.Position.Unfinished() != nil {
		return nil, nil //nolint:nilerr // the holder has no position either
	}
	err := tenant.ExceptInterruption(command.ValidatePosition(ctx, store, s.db, s.saved.Position))
	if fault.ExitCode(err) == fault.ExitPosition && !command.IsForeign(fault.As(err)) { // it is lost for both
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := (carryover.Search{Parts: s.parts}).CheckElsewhere(ctx, s.saved, func(string, string) {}); err != nil {
		return nil, err
	}
	s.added = s.db.CompareTables(s.saved.Position).Added

	results := withinHalfTheTime(ctx, func(ctx context.Context) []preflight.Result {
		return s.db.CheckResume(ctx, s.saved.Position)
	})
	results = slices.DeleteFunc(results, func(r preflight.Result) bool {
		stopsStart := []string{pgFirstStartCheck, mysqlFirstStartCheck, publicationCheck, slotCheck, standbyNamesCheck}
		return r.Status != preflight.StatusFail || !slices.Contains(stopsStart, r.ID)
	})
	start, err := findNewStart(ctx, s.parts.Config, s.db, s.saved.Position, s.tables)
	if err != nil {
		return nil, err
	}
	open := slices.Concat(failures(start.choices(poller.Report{})), onlyFailures(start.sampleRecords(ctx, s.parts, s.db)), start.expiringRows(ctx, s.parts))
	return slices.Concat(results, open, s.checkFollowedTenants(ctx), checkParkedSink(s.saved, s.parts.Config)), nil
}

// checkFollowedTenants reports the tenants that the active instance publishes, and that MySQL hides from another user.
func (s *standby) checkFollowedTenants(ctx context.Context) []preflight.Result {
	mysql, ok := s.db.(database.MySQL)
	if !ok || !s.parts.HasPatterns() || s.holder.compare(sourceLabel(s.parts.Config)) != changed {
		return nil
	}
	grants := mysql.GrantUnreadable(ctx, s.saved.Position, false, "")
	if len(grants) == 0 {
		return nil
	}
	return []preflight.Result{preflight.Fail("table.tenants",
		fmt.Sprintf("the user may not read %d of the tenants that the active instance publishes", len(grants)),
		fault.SQL("", grants...))}
}

// checkServers returns what would keep this instance from opening the sink, saving the checkpoint or parking an event.
// A server that does not respond is an error, because the active instance may or may not be cut off from it too.
func (s *standby) checkServers(ctx context.Context) (problems []preflight.Result, _ error) {
	p := s.parts
	principal := s.holder.comparePrincipal(p.Config)
	access := max(principal, s.holder.compare(stateLabel(p.Config)))
	results := checkRegistry(ctx, p)
	if p.PublishesToKafka() {
		results = append(results, kafka.Check(ctx, p.SinkConfig())...)
	}
	for _, r := range results {
		switch {
		case r.Status != preflight.StatusFail:
		case r.ID == brokersCheck, r.ID == registryCheck:
			return nil, errors.New(r.Found) // not r.Err, which may be a fault
		case r.ID == transactionalIDCheck, r.ID == idempotentWriteCheck:
			problems = append(problems, access.own(r)...)
		default:
			problems = append(problems, r)
		}
	}

	if p.Checkpoint.Topic != "" && access != same {
		problems = append(problems, access.own(checkCheckpointACLs(ctx, p))...)
	}
	if p.Parks() && max(principal, s.holder.compare(deadLetterLabel(p.Config))) != same {
		problems = append(problems, unknown.own(checkDeadLetters(ctx, p)...)...) // its warnings stop no event
	}
	return problems, nil
}

// checkEvents returns what would keep this instance's events from reaching their topics.
func (s *standby) checkEvents(ctx context.Context) (problems []preflight.Result) {
	if !s.parts.PublishesToKafka() {
		return nil
	}
	principal := s.holder.comparePrincipal(s.parts.Config)
	differs := len(s.added) > 0 || principal != same || s.holder.compareRecords(s.parts.Config) != same
	for _, e := range routing.EventSettings(s.parts.Config) {
		topics := s.holder.compare(topicLabel(s.parts.Config, e))
		if access := max(principal, topics); access != same {
			differs = true
			problems = append(problems, access.own(s.checkWriteACL(ctx, e)...)...)
		}
		if topics == changed {
			problems = append(problems, checkAnyTopicExists(ctx, s.parts, routing.TopicPattern(e), s.loaded)...)
		}
	}
	if !differs {
		return problems
	}

	router, err := s.parts.NewEncodingRouter(schemaregistry.Options{Log: zap.NewNop()})
	if err != nil {
		return append(problems, preflight.Failed(previewCheck, err))
	}
	rows, _ := s.db.NewestRows(ctx) // an error is no problem, because publishing needs no SELECT privilege
	for _, row := range rows {
		problems = append(problems, s.checkNewestRow(ctx, router, row)...)
	}
	return problems
}

// checkLargeObjects finds the payloads that would stop this instance. The active one may read other tables or columns.
func (s *standby) checkLargeObjects(ctx context.Context, tables []*source.Table) []preflight.Result {
	objects := s.parts.FindLargeObjects(nil)
	if !slices.ContainsFunc(tables, func(t *source.Table) bool { return objects.Column(t) >= 0 }) {
		return nil
	}
	rows, _ := s.db.NewestRows(ctx) // as in checkEvents
	return onlyFailures(checkLargeObjects(ctx, s.parts, rows))
}

// checkWriteACL tests the ACL for the topics of e, unless the active instance has had to park them.
func (s *standby) checkWriteACL(ctx context.Context, e config.Event) []preflight.Result {
	name := routing.EventResource(e)
	if s.isParked(name) {
		return nil
	}
	shortfall, err := s.parts.Cluster().FindShortfall(ctx, "Write", name, s.parts.IsStateTopic)
	if err != nil {
		return []preflight.Result{preflight.Failed(writeCheck, err)}
	}
	if shortfall == nil {
		return nil
	}
	return []preflight.Result{shortfallResult(s.parts, shortfall)}
}

// checkAnyTopicExists reports a result of routing.TopicPattern under which no event would find its topic.
func checkAnyTopicExists(ctx context.Context, p *wiring.Parts, pattern string, load checkpointLoader) []preflight.Result {
	if !strings.Contains(pattern, "*") {
		// checkWriteACL reports a denial.
		if topic, err := kafka.Inspect(ctx, p.SinkConfig(), pattern); err != nil || !isMissing(topic) {
			return nil
		}
		return changed.own(missingTopicResults(ctx, p, pattern, load)...)
	}

	counts, err := p.Cluster().PartitionCounts(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(topicCheck, err)}
	}
	for name := range counts {
		if matched, _ := path.Match(pattern, name); matched && !p.IsStateTopic(name) {
			return nil
		}
	}
	if p.Kafka.CreateTopics {
		prefix, _, _ := strings.Cut(pattern, "*")
		return checkCreation(ctx, p, prefix+"*")
	}
	return []preflight.Result{preflight.Warn(topicCheck,
		fmt.Sprintf("no topic that the user may see matches %q, so every event would be rejected", pattern),
		fault.Do("Create each topic with `outboxd setup --topics TOPIC`, or correct OUTBOXD_TOPIC."))}
}

// checkNewestRow follows a table's newest row, which stands for its next events, to its topic.
func (s *standby) checkNewestRow(ctx context.Context, router routing.EncodingRouter, row source.Row) (problems []preflight.Result) {
	table := row.Table.String()
	isAdded := slices.ContainsFunc(s.added, func(entry string) bool { return tenant.Includes(entry, table) })
	if !router.Selects(&row) || (isAdded && s.parts.StartMode() != source.StartSnapshot) {
		return nil
	}
	records, topics := s.holder.compareRecords(s.parts.Config), same
	if isAdded { // the active instance has never read the table
		records, topics = changed, changed
	} else if s.hasRejected(table) { // this may be the row
		records = min(records, unknown)
	}

	row = committedAt(row, time.Now())
	m, err := router.Message(ctx, row)
	if err != nil {
		return records.own(rejectedPreview(row.Table, err))
	}
	if refusal := kafka.Validate(s.parts.SinkConfig(), &m); refusal != nil {
		return records.own(rejectedPreview(row.Table, refusal))
	}
	if refusal := delayRefusal(s.parts.Config, row, time.Now()); refusal != nil && !s.parts.Parks() {
		return records.own(rejectedPreview(row.Table, refusal))
	}
	if s.isParked(m.Topic) {
		return nil
	}

	for _, e := range routing.EventSettings(s.parts.Config) {
		if kafkaconn.Covers(routing.EventResource(e), m.Topic) {
			topics = max(topics, s.holder.compare(topicLabel(s.parts.Config, e)))
		}
	}
	access := max(topics, s.holder.comparePrincipal(s.parts.Config))
	for _, r := range topicResults(ctx, s.parts, &m, s.loaded) {
		switch r.ID {
		case writeCheck:
			problems = append(problems, access.own(r)...)
		case topicCheck:
			problems = append(problems, topics.own(r)...)
		}
	}
	return problems
}

// isParked reports whether the active instance cannot publish to a topic either.
func (s *standby) isParked(topic string) bool {
	return slices.ContainsFunc(s.saved.Parked, func(p checkpoint.Parked) bool { return p.Whole && p.Topic == topic })
}

// hasRejected reports whether the checkpoint has a parked or skipped event of a table.
func (s *standby) hasRejected(table string) bool {
	return slices.ContainsFunc(s.saved.Parked, func(p checkpoint.Parked) bool { return p.Table == table }) ||
		slices.ContainsFunc(s.saved.Skipped, func(e checkpoint.Skipped) bool { return e.Table == table })
}

// standbyError returns one fault with all problems and their fixes, or nil if there are none. A result without a fix is
// a test that could not be made. If there are only those, the error is no fault.
func standbyError(problems []preflight.Result) error {
	var found []string
	var fix fault.Advice
	for _, r := range problems {
		text := r.Found
		if f := fault.As(r.Err); f != nil { // the message shows only one code
			text = strings.TrimPrefix(text, f.Code+": ")
		}
		if slices.Contains(found, text) {
			continue
		}
		found = append(found, text)
		fix = fault.Join(fix, r.Fix.Advice())
	}
	switch {
	case len(found) == 0:
		return nil
	case len(fix.Fix) == 0:
		return errors.New(strings.Join(found, "; "))
	}
	for _, other := range found[1:] {
		fix = fault.Join(fix, fault.Detail("Also, %s.", other))
	}
	return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil, found[0], fix,
		fault.Do("If you change a setting, restart this instance. Otherwise it becomes ready by itself."))
}

// checkChangedTopics returns, for Run, what would keep a standby with these settings from becoming ready beside the
// active instance. Each result is a warning, because a start would succeed.
func checkChangedTopics(ctx context.Context, p *wiring.Parts, holder holderLabels, load checkpointLoader) (warnings []preflight.Result) {
	for _, e := range routing.EventSettings(p.Config) {
		if holder.compare(topicLabel(p.Config, e)) != changed {
			continue
		}
		for _, r := range checkAnyTopicExists(ctx, p, routing.TopicPattern(e), load) {
			r.Status = preflight.StatusWarn
			warnings = append(warnings, r)
		}
	}
	return warnings
}
