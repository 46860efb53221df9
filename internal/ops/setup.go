package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/login"
)

// SetupOptions selects what Setup creates beyond the publication and the internal topics.
type SetupOptions struct {
	Start  string   // "now" or "snapshot", with or without a last day, also creates the slot and the first position
	Topics []string // event topics to create
	DryRun bool     // only print the statements; needs no connection or privileges
	// CheckFirstStart precedes the first position, and may refuse it. It may be nil.
	CheckFirstStart FirstStartCheck
}

// FirstStartCheck is check.FirstStart.Check for the given tables. That package imports this one.
type FirstStartCheck func(ctx context.Context, p *wiring.Parts, db database.Database, tables []*source.Table, saved checkpoint.Checkpoint, found bool) error

// Setup creates missing objects and returns one line for each. It is idempotent.
// After an error, the lines show how far it got.
func Setup(ctx context.Context, p *wiring.Parts, o SetupOptions, log *zap.Logger) ([]string, error) {
	if len(o.Topics) > 0 && !p.PublishesToKafka() {
		return nil, fault.Config(fault.CodeConfig, "Omit --topics, or set OUTBOXD_SINK=kafka.", nil,
			"--topics needs Kafka, but the sink is %s", p.Sink)
	}
	if err := kafka.CheckFeatures(p.SinkConfig()); err != nil {
		return nil, err
	}

	p.RecallColumns(ctx)
	allowed := *p.Config
	allowed.AutoSetup = true // OUTBOXD_AUTO_SETUP restricts only run
	allowed.Start = cmp.Or(o.Start, p.Start)
	s := setup{parts: p.For(&allowed), autoSetup: p.AutoSetup, log: log, mappings: &routing.Mappings{}}
	var err error
	s.connector, err = s.parts.NewStreamingDatabase(s.mappings.Collector(p.Config), database.StreamOptions{UsedTopic: carryover.UsedTopic(s.parts)}, log)
	if err != nil {
		return nil, err
	}
	s.admin = s.connector
	if p.SetupURL.URL != "" {
		s.admin, err = s.parts.AsSetupUser().NewDatabase(nil, log)
		if err != nil {
			return nil, login.AboutURL("setup", err)
		}
	}

	if o.DryRun {
		s.dryRun(o)
		return s.lines, nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(p.Config))
	defer cancel()
	err = s.apply(ctx, o)
	return s.lines, err
}

// WarnOfTopicName warns if Kafka cannot have a topic. It is for a command that does not ask the brokers. fix is the
// sink.Message.TopicFix of an event of that topic, or nil.
func WarnOfTopicName(name string, fix *fault.Advice, log *zap.Logger) {
	if refusal := kafka.Validate(kafka.Config{}, &sink.Message{Topic: name, TopicFix: fix}); refusal != nil {
		log.Warn("Kafka cannot have this topic, so its events would be rejected",
			zap.String("topic", name), zap.String("found", refusal.Detail), zap.String("fix", refusal.FullAdvice().String()))
	}
}

// setup is one run of the command.
type setup struct {
	parts     *wiring.Parts     // with AutoSetup set, and with Start from the options
	autoSetup bool              // the configured OUTBOXD_AUTO_SETUP
	mappings  *routing.Mappings // collects each table's row id and filter, for the first checkpoint
	log       *zap.Logger
	connector database.Database // authenticated as the connector's user
	admin     database.Database // authenticated by OUTBOXD_SETUP_URL, if set
	lines     []string          // the output so far
}

func (s *setup) add(line string, args ...any) { s.lines = append(s.lines, fmt.Sprintf(line, args...)) }

// apply creates the source's objects, then the topics, and then the first position.
func (s *setup) apply(ctx context.Context, o SetupOptions) error {
	created, err := s.admin.Setup(ctx)
	if err != nil {
		err = command.DatabaseError(fmt.Errorf("set up the source: %w", err))
		if s.parts.SetupURL.URL != "" {
			return login.AboutURL("setup", err)
		}
		return err
	}
	if s.parts.Source.MySQL() {
		s.add("nothing to create in %s: outboxd only reads its binary log", s.parts.Source.Scheme)
	} else {
		s.report(created, "publication "+strconv.Quote(s.parts.Postgres.Publication))
	}

	if err := s.createCheckpointTopic(ctx); err != nil {
		return err
	}
	if s.parts.MayPark() {
		if err := s.createTopics(ctx, "dead-letter topic", []string{s.parts.DeadLetterTopic}); err != nil {
			if s.parts.Parks() {
				return err
			}
			// Exactly-once delivery uses it only for the events of a missing topic, and can run without it.
			s.add("the dead-letter topic was not created, so a missing topic will block all topics: %v", err)
		}
	}
	if err := s.createTopics(ctx, "topic", o.Topics); err != nil {
		return err
	}

	if o.Start == "" {
		return nil
	}
	editor := Editor{Parts: s.parts, Log: s.log, db: s.connector}
	return editor.WithStore(ctx, func(ctx context.Context, _ database.Database, store checkpoint.Store) error {
		return s.begin(ctx, store, o)
	})
}

func (s *setup) createCheckpointTopic(ctx context.Context) (err error) {
	if s.parts.Checkpoint.Topic == "" {
		return nil
	}
	t := topic.Open(s.parts.CheckpointTopic(), s.log.Named("checkpoint"))
	defer func() { err = errors.Join(err, t.Close()) }()
	created, err := t.Create(ctx)
	if err != nil {
		return command.BrokersError(err)
	}
	s.report(created, "checkpoint topic "+strconv.Quote(s.parts.Checkpoint.Topic))
	return nil
}

// createTopics creates those of the named topics that are missing. what is their description in the output.
func (s *setup) createTopics(ctx context.Context, what string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	created, existing, err := kafka.CreateTopics(ctx, s.parts.SinkConfig(), names)
	for _, t := range created {
		s.report(true, what+" "+strconv.Quote(t))
	}
	for _, t := range existing {
		s.report(false, what+" "+strconv.Quote(t))
	}
	return command.BrokersError(err)
}

// report adds a line for one object, and an audit line if it was created.
func (s *setup) report(created bool, what string) {
	if !created {
		s.add("%s already exists", what)
		return
	}
	s.add("%s created", what)
	command.Audit(s.log, "setup", what, "absent", "created", "")
}

// begin creates the first position as run would. The caller holds the lease.
//
// It first saves an intent, and only then creates anything on the server. After a crash, the intent tells the next
// attempt that those objects are its own (invariant I6 in package pipeline).
func (s *setup) begin(ctx context.Context, store checkpoint.Store, o SetupOptions) error {
	saved, err := command.LoadCheckpoint(ctx, store, s.parts.Config)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	found := err == nil
	if err := saved.Position.Unfinished(); err != nil { // an interrupted recovery, teardown or cutover
		return err
	}
	if found && !saved.Intent() {
		s.add("position %s already exists in %s", wiring.DescribePosition(saved.Position), s.parts.Checkpoint)
		return nil
	}
	if err := s.checkCarryover(ctx, saved); err != nil {
		return err
	}
	if o.CheckFirstStart != nil {
		if err := o.CheckFirstStart(ctx, s.parts, s.connector, s.mappings.Tables(), saved, found); err != nil {
			return err
		}
	}

	hadIntent := found // a checkpoint with a position has returned above
	if !hadIntent {
		if err := store.Save(ctx, checkpoint.Checkpoint{Name: s.parts.Name, SavedAt: time.Now().UTC()}); err != nil {
			return fmt.Errorf("save intent: %w", err)
		}
	}
	start := database.First{Mode: source.Start(o.Start).FirstMode(hadIntent), Intended: hadIntent, ExactlyOnce: s.parts.Delivery == config.ExactlyOnce}
	pos, err := s.connector.Begin(ctx, start)
	if err != nil {
		if fault.Is(err, fault.CodeStartChoice) || start.Mode == source.StartResume && fault.As(err) != nil {
			fault.As(err).Add(fault.Do("For setup, give the value of OUTBOXD_START to --start."))
		}
		if fault.As(err) != nil && !hadIntent {
			// Begin has refused to start, so an object on the server, such as a slot, is not ours. Delete the new
			// intent, or run would mistake that object for its own.
			err = errors.Join(err, store.Delete(ctx))
		}
		return fmt.Errorf("create the first position: %w", err)
	}

	first := s.firstCheckpoint(pos, store)
	if err := store.Save(ctx, first); err != nil {
		return fmt.Errorf("save the first position: %w", err)
	}
	s.reportFirst(first)
	return nil
}

// checkCarryover fails if the connector only looks new, because a changed setting has left its state behind.
func (s *setup) checkCarryover(ctx context.Context, saved checkpoint.Checkpoint) error {
	err := carryover.Search{Parts: s.parts}.Check(ctx, saved, carryover.WarnIn(s.log))
	if errors.Is(err, carryover.ErrTopicsUnknown) && s.parts.Checkpoint.Topic == "" {
		// With a checkpoint file, setup must work while the brokers are unreachable.
		s.log.Warn("if this connector has a checkpoint in Kafka, delete the new one and copy that instead",
			zap.Error(err))
		return nil
	}
	return command.SearchError(err)
}

// firstCheckpoint returns the checkpoint for pos, the first position, which the source has just created. Its ledger has
// the rows that the start leaves out. If that entry needs sealing (see recordInLedger), the connector does it when it
// starts.
func (s *setup) firstCheckpoint(pos source.Position, store checkpoint.Store) checkpoint.Checkpoint {
	var state evidence.State
	for _, start := range s.connector.TakeStarts() {
		state.Apply(evidence.Started(start))
	}
	state.Apply(evidence.Remapped{Tables: s.mappings.Current()})
	first := checkpoint.Checkpoint{Name: s.parts.Name, Position: pos, SavedAt: time.Now().UTC()}
	state.SaveTo(&first, store)
	return first
}

func (s *setup) reportFirst(first checkpoint.Checkpoint) {
	pos := first.Position
	what := "position " + wiring.DescribePosition(pos)
	if !s.parts.Source.MySQL() {
		what = fmt.Sprintf("slot %q and %s", s.parts.Postgres.Slot, what)
	}
	s.add("%s saved in %s", what, s.parts.Checkpoint)
	state, _ := evidence.Load(first) // this version has just saved it
	leftOut := state.LeftOutRows()
	for _, table := range slices.Sorted(maps.Keys(leftOut)) {
		s.add("existing rows of %s that will not be published: %s", table, leftOut[table])
	}
	command.Audit(s.log, "setup", s.parts.Name+" in "+s.parts.Checkpoint.String(), "none", string(pos), "")
}

// dryRun lists what apply would do, as an SQL script. Whatever is not SQL, such as a Kafka command, is a comment.
func (s *setup) dryRun(o SetupOptions) {
	s.listStatements()
	if s.parts.Checkpoint.Topic != "" {
		s.add("-- checkpoint topic %q: %s", s.parts.Checkpoint.Topic, s.parts.CheckpointTopic().Command())
	}
	if s.parts.MayPark() {
		s.add("-- dead-letter topic %q: %s",
			s.parts.DeadLetterTopic, kafka.CreateCommand(s.parts.SinkConfig(), s.parts.DeadLetterTopic))
	}
	s.listACLs(o.Topics)
	if o.Start != "" {
		s.add("-- then %s in %s", s.describeStart(source.Start(o.Start).Mode()), s.parts.Checkpoint)
	}
	for _, t := range o.Topics {
		WarnOfTopicName(t, nil, s.log)
		s.add("-- topic %q: %s", t, kafka.CreateCommand(s.parts.SinkConfig(), t))
	}
	if conn := s.parts.Cluster(); conn.TLS != nil || conn.SASL != nil {
		s.add("-- add --command-config FILE, with an administrator's TLS and SASL settings, to each Kafka command, also to one that ends at ||")
	}
}

// listStatements adds the SQL that sets up the source, and advice about running it.
func (s *setup) listStatements() {
	statements := s.admin.SetupStatements()
	if len(statements) == 0 {
		s.add("-- %s needs no SQL: outboxd only reads its binary log", s.parts.Source.Scheme)
		return
	}
	for _, statement := range statements {
		s.add("%s;", statement)
	}

	if s.parts.HasPatterns() {
		s.add("-- in a database with TimescaleDB, setup lists the matching tables instead of publishing all; see %s", cmdline.Manual("connect/tenants.md#timescaledb"))
		return
	}
	for _, t := range s.parts.Tables {
		if t.Schema == "" {
			s.add("-- the schema of table %q is unknown: run this with a search_path that finds it, or qualify it in OUTBOXD_TABLES", t.Name)
		}
	}
}

// describeStart describes what begin would do.
func (s *setup) describeStart(mode source.Start) string {
	if mode == source.StartResume {
		return "require a position, because the last day of --start has passed,"
	}
	if s.parts.Source.MySQL() {
		if mode == source.StartSnapshot {
			return "save the end of the binary log and the start of the snapshot"
		}
		return "save the end of the binary log"
	}
	return fmt.Sprintf("create slot %q and save its position", s.parts.Postgres.Slot)
}

// listACLs adds to setup's output the commands that grant Kafka ACLs: first the ACLs that `outboxd run` needs with
// these settings, and then those that only other subcommands need. topics are the event topics that were named.
func (s *setup) listACLs(topics []string) {
	events, byName := routing.GrantedResources(s.parts.Config, topics)
	for _, command := range s.aclCommands(events) {
		s.add("-- ACL, if Kafka has an authorizer: %s", command)
	}
	if !s.parts.PublishesToKafka() {
		return
	}
	if byName {
		s.add("-- the event topics' names have no fixed beginning, so ACLs cover only those in --topics; name each one there before its first event")
	}
	if s.readsEvents() { // the commands above already grant Read on the event topics
		s.add("-- these ACLs also cover verify, recover, replay, purge and teardown")
		return
	}
	s.add("-- these ACLs also cover replay, purge and teardown, but purge compares rows with their records only with the next")
	for _, command := range s.parts.Cluster().GrantAll("Read", events...) {
		s.add("-- further ACL for verify and recover: %s", command)
	}
}

// aclCommands returns the commands that grant the ACLs that `outboxd run` needs. They include DescribeConfigs, with
// which outboxd finds the settings that would make Kafka delete records.
func (s *setup) aclCommands(events []string) (commands []string) {
	conn := s.parts.Cluster()
	if s.parts.PublishesToKafka() {
		commands = conn.GrantAll(s.eventOperations(), events...)
		if conn.UsesIAM() {
			commands = append(commands, kafkaconn.IAMClusterGrant)
		}
	}
	if id := s.parts.SinkConfig().TransactionalID; id != "" {
		commands = append(commands, conn.Grant("Write", kafkaconn.TransactionalID, id))
	}

	var internal []string // outboxd's own topics
	if s.parts.Checkpoint.Topic != "" {
		internal = append(internal, s.parts.Checkpoint.Topic)
	}
	if s.parts.MayPark() {
		internal = append(internal, s.parts.DeadLetterTopic)
	}
	operations := "Read Write DescribeConfigs"
	if s.autoSetup {
		operations += " Create"
	}
	return append(commands, conn.GrantAll(operations, internal...)...)
}

// readsEvents reports whether `outboxd run` compares rows with their records.
func (s *setup) readsEvents() bool {
	return s.parts.RecoversAutomatically() || s.parts.Maintenance.PurgeAfter != nil
}

func (s *setup) eventOperations() string {
	operations := "Write DescribeConfigs"
	if s.readsEvents() {
		operations = "Read " + operations
	}
	if s.parts.Kafka.CreateTopics {
		operations += " Create"
	}
	return operations
}
