package ops

import (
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
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/login"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
)

// SetupOptions selects what Setup creates beyond the publication and the internal topics.
type SetupOptions struct {
	Start  string   // "now" or "snapshot" also creates the slot and the first position
	Topics []string // event topics to create
	DryRun bool     // only print the statements; needs no connection or privileges
}

// Setup creates missing objects and returns one line for each. It is idempotent.
// After an error, the lines show how far it got.
func Setup(ctx context.Context, c *config.Config, o SetupOptions, log *zap.Logger) ([]string, error) {
	if len(o.Topics) > 0 && !c.PublishesToKafka() {
		return nil, fault.Config(fault.CodeConfig, "Omit --topics, or set OUTBOXD_SINK=kafka.", nil,
			"--topics needs Kafka, but the sink is %s", c.Sink)
	}
	if err := kafka.CheckFeatures(components.Kafka(c)); err != nil {
		return nil, err
	}

	allowed := *c
	allowed.AutoSetup = true // OUTBOXD_AUTO_SETUP restricts only run
	s := setup{c: &allowed, autoSetup: c.AutoSetup, log: log, mappings: &routing.Mappings{}}
	var err error
	s.connector, err = components.NewSource(s.c, c.Source.Login, s.mappings.Collector(c), log)
	if err != nil {
		return nil, err
	}
	s.admin = s.connector
	if c.SetupURL.URL != "" {
		s.admin, err = components.NewSource(s.c, c.SetupURL, nil, log)
		if err != nil {
			return nil, login.AboutURL("setup", err)
		}
	}

	if o.DryRun {
		s.dryRun(o)
		return s.lines, nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(c))
	defer cancel()
	err = s.apply(ctx, o)
	return s.lines, err
}

// setup is one run of the command.
type setup struct {
	c         *config.Config    // with AutoSetup set
	autoSetup bool              // the configured OUTBOXD_AUTO_SETUP
	mappings  *routing.Mappings // collects each table's row id and filter, for the first checkpoint
	log       *zap.Logger
	connector components.Database // authenticated as the connector's user
	admin     components.Database // authenticated by OUTBOXD_SETUP_URL, if set
	lines     []string            // the output so far
}

func (s *setup) add(line string, args ...any) { s.lines = append(s.lines, fmt.Sprintf(line, args...)) }

// apply creates the source's objects, then the topics, and then the first position.
func (s *setup) apply(ctx context.Context, o SetupOptions) error {
	created, err := s.admin.Setup(ctx)
	if err != nil {
		err = command.Unreachable(fmt.Errorf("set up the source: %w", err),
			command.DatabaseUnreachable, command.DatabaseFix)
		if s.c.SetupURL.URL != "" {
			return login.AboutURL("setup", err)
		}
		return err
	}
	if s.c.Source.MySQL() {
		s.add("nothing to create in %s: outboxd only reads its binary log", s.c.Source.Scheme)
	} else {
		s.report(created, "publication "+strconv.Quote(s.c.Postgres.Publication))
	}

	if err := s.createCheckpointTopic(ctx); err != nil {
		return err
	}
	if s.c.MayPark() {
		if err := s.createTopics(ctx, "dead-letter topic", []string{s.c.DeadLetterTopic}); err != nil {
			if s.c.Parks() {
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
	editor := Editor{Config: s.c, Log: s.log, db: s.connector}
	return editor.WithStore(ctx, func(ctx context.Context, _ components.Database, store capability.Store) error {
		return s.begin(ctx, store, source.Start(o.Start))
	})
}

func (s *setup) createCheckpointTopic(ctx context.Context) (err error) {
	if s.c.Checkpoint.Topic == "" {
		return nil
	}
	t := topic.Open(components.CheckpointTopic(s.c), s.log.Named("checkpoint"))
	defer func() { err = errors.Join(err, t.Close()) }()
	created, err := t.Create(ctx)
	if err != nil {
		return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	s.report(created, "checkpoint topic "+strconv.Quote(s.c.Checkpoint.Topic))
	return nil
}

// createTopics creates those of the named topics that are missing. what is their description in the output.
func (s *setup) createTopics(ctx context.Context, what string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	created, existing, err := kafka.CreateTopics(ctx, components.Kafka(s.c), names)
	for _, t := range created {
		s.report(true, what+" "+strconv.Quote(t))
	}
	for _, t := range existing {
		s.report(false, what+" "+strconv.Quote(t))
	}
	return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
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
func (s *setup) begin(ctx context.Context, store capability.Store, mode source.Start) error {
	saved, err := command.LoadCheckpoint(ctx, store, s.c)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	found := err == nil
	if err := saved.Position.Unfinished(); err != nil { // an interrupted recovery, teardown or cutover
		return err
	}
	if found && !saved.Intent() {
		s.add("position %s already exists in %s", components.DescribePosition(saved.Position), s.c.Checkpoint)
		return nil
	}
	if err := s.checkCarryover(ctx, saved); err != nil {
		return err
	}

	starting := *s.c
	starting.Start = string(mode)
	check.LogPoller(ctx, &starting, s.connector, s.log)

	hadIntent := found // a checkpoint with a position has returned above
	if !hadIntent {
		if err := store.Save(ctx, checkpoint.Checkpoint{Name: s.c.Name, SavedAt: time.Now().UTC()}); err != nil {
			return fmt.Errorf("save intent: %w", err)
		}
	}
	start := source.First{Mode: mode, Intended: hadIntent, ExactlyOnce: s.c.Delivery == config.ExactlyOnce}
	pos, err := s.connector.Begin(ctx, start)
	if err != nil {
		if fault.As(err) != nil && !hadIntent {
			// Begin has refused to start, so an object on the server, such as a slot, is not ours. Delete the new
			// intent, or run would mistake that object for its own.
			err = errors.Join(err, store.Delete(ctx))
		}
		return fmt.Errorf("create the first position: %w", err)
	}

	first := firstCheckpoint(s.c.Name, pos, s.connector, s.mappings, store)
	if err := store.Save(ctx, first); err != nil {
		return fmt.Errorf("save the first position: %w", err)
	}
	s.reportFirst(first)
	return nil
}

// checkCarryover fails if the connector only looks new, because a changed setting has left its state behind.
func (s *setup) checkCarryover(ctx context.Context, saved checkpoint.Checkpoint) error {
	err := carryover.Check(ctx, s.c, saved, carryover.WarnIn(s.log))
	if errors.Is(err, carryover.ErrTopicsUnknown) && s.c.Checkpoint.Topic == "" {
		// With a checkpoint file, setup must work while the brokers are unreachable.
		s.log.Warn("if this connector has a checkpoint in Kafka, delete the new one and copy that instead",
			zap.Error(err))
		return nil
	}
	return command.Unreachable(err, command.SearchFailed, command.SearchFix)
}

// firstCheckpoint returns the checkpoint for pos, the first position, which the source has just created. Its ledger has
// the rows that the start leaves out. If that entry needs sealing (see recordInLedger), the connector does it when it
// starts.
func firstCheckpoint(
	name string,
	pos source.Position,
	db source.StartReporter,
	mappings *routing.Mappings,
	s checkpoint.Store,
) checkpoint.Checkpoint {
	var state evidence.State
	for _, start := range db.Starts() {
		state.Apply(evidence.Started(start))
	}
	state.Apply(evidence.Remapped{Tables: mappings.Current()})
	first := checkpoint.Checkpoint{Name: name, Position: pos, SavedAt: time.Now().UTC()}
	state.SaveTo(&first, s)
	return first
}

func (s *setup) reportFirst(first checkpoint.Checkpoint) {
	pos := first.Position
	what := "position " + components.DescribePosition(pos)
	if !s.c.Source.MySQL() {
		what = fmt.Sprintf("slot %q and %s", s.c.Postgres.Slot, what)
	}
	s.add("%s saved in %s", what, s.c.Checkpoint)
	state, _ := evidence.Load(first) // this version has just saved it
	leftOut := state.LeftOutRows()
	for _, table := range slices.Sorted(maps.Keys(leftOut)) {
		s.add("existing rows of %s that will not be published: %s", table, leftOut[table])
	}
	command.Audit(s.log, "setup", s.c.Name+" in "+s.c.Checkpoint.String(), "none", string(pos), "")
}

// dryRun lists what apply would do, as an SQL script. Whatever is not SQL, such as a Kafka command, is a comment.
func (s *setup) dryRun(o SetupOptions) {
	s.listStatements()
	if s.c.Checkpoint.Topic != "" {
		s.add("-- checkpoint topic %q: %s", s.c.Checkpoint.Topic, components.CheckpointTopic(s.c).Command())
	}
	if s.c.MayPark() {
		s.add("-- dead-letter topic %q: %s",
			s.c.DeadLetterTopic, kafka.CreateCommand(components.Kafka(s.c), s.c.DeadLetterTopic))
	}
	s.listACLs(o.Topics)
	if o.Start != "" {
		s.add("-- then %s in %s", s.describeStart(source.Start(o.Start)), s.c.Checkpoint)
	}
	for _, t := range o.Topics {
		s.add("-- topic %q: %s", t, kafka.CreateCommand(components.Kafka(s.c), t))
	}
	if conn := components.KafkaConn(s.c); conn.TLS != nil || conn.SASL != nil {
		s.add("-- add --command-config FILE, with an administrator's TLS and SASL settings, to each Kafka command, also to one that ends at ||")
	}
}

// listStatements adds the SQL that sets up the source, and advice about running it.
func (s *setup) listStatements() {
	statements := s.admin.Statements()
	if len(statements) == 0 {
		s.add("-- %s needs no SQL: outboxd only reads its binary log", s.c.Source.Scheme)
		return
	}
	for _, statement := range statements {
		s.add("%s;", statement)
	}

	if s.c.HasPatterns() {
		s.add("-- in a database with TimescaleDB, setup lists the matching tables instead of publishing all; see %s", cmdline.Manual("connect/tenants.md#timescaledb"))
		return
	}
	for _, t := range s.c.Tables {
		if t.Schema == "" {
			s.add("-- the schema of table %q is unknown: run this with a search_path that finds it, or qualify it in OUTBOXD_TABLES", t.Name)
		}
	}
}

// describeStart describes what begin would do.
func (s *setup) describeStart(mode source.Start) string {
	if s.c.Source.MySQL() {
		if mode == source.StartSnapshot {
			return "save the end of the binary log and the start of the snapshot"
		}
		return "save the end of the binary log"
	}
	return fmt.Sprintf("create slot %q and save its position", s.c.Postgres.Slot)
}

// listACLs adds to setup's output the commands that grant Kafka ACLs: first the ACLs that `outboxd run` needs with
// these settings, and then those that only other subcommands need. topics are the event topics that were named.
func (s *setup) listACLs(topics []string) {
	events, byName := routing.GrantedResources(s.c, topics)
	for _, command := range s.aclCommands(events) {
		s.add("-- ACL, if Kafka has an authorizer: %s", command)
	}
	if !s.c.PublishesToKafka() {
		return
	}
	if byName {
		s.add("-- the event topics' names have no fixed beginning, so ACLs cover only those in --topics; name each one there before its first event")
	}
	if s.c.RecoversAutomatically() { // the commands above already grant Read on the event topics
		s.add("-- these ACLs also cover verify, recover, replay, purge and teardown")
		return
	}
	s.add("-- these ACLs also cover replay, purge and teardown")
	for _, command := range components.KafkaConn(s.c).GrantAll("Read", events...) {
		s.add("-- further ACL for verify and recover: %s", command)
	}
}

// aclCommands returns the commands that grant the ACLs that `outboxd run` needs. They include DescribeConfigs, with
// which outboxd finds the settings that would make Kafka delete records.
func (s *setup) aclCommands(events []string) (commands []string) {
	conn := components.KafkaConn(s.c)
	if s.c.PublishesToKafka() {
		commands = conn.GrantAll(s.eventOperations(), events...)
		if conn.UsesIAM() {
			commands = append(commands, kafkaconn.IAMClusterGrant)
		}
	}
	if id := components.Kafka(s.c).TransactionalID; id != "" {
		commands = append(commands, conn.Grant("Write", kafkaconn.TransactionalID, id))
	}

	var internal []string // outboxd's own topics
	if s.c.Checkpoint.Topic != "" {
		internal = append(internal, s.c.Checkpoint.Topic)
	}
	if s.c.MayPark() {
		internal = append(internal, s.c.DeadLetterTopic)
	}
	operations := "Read Write DescribeConfigs"
	if s.autoSetup {
		operations += " Create"
	}
	return append(commands, conn.GrantAll(operations, internal...)...)
}

func (s *setup) eventOperations() string {
	operations := "Write DescribeConfigs"
	if s.c.RecoversAutomatically() {
		operations = "Read " + operations
	}
	if s.c.Kafka.CreateTopics {
		operations += " Create"
	}
	return operations
}
