package ops

import (
	"fmt"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
)

// dryRun lists what apply would do, as an SQL script. Whatever is not SQL, such as a Kafka command, is a comment.
func (s *setup) dryRun(o SetupOptions) {
	s.listStatements()
	if s.c.Checkpoint.Topic != "" {
		s.add("-- checkpoint topic %q: %s", s.c.Checkpoint.Topic, components.CheckpointTopic(s.c).Command())
	}
	if components.MayPark(s.c) {
		s.add("-- dead-letter topic %q: %s",
			s.c.DeadLetterTopic, kafka.CreateCommand(components.Kafka(s.c), s.c.DeadLetterTopic))
	}
	s.listACLs()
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
		s.add("-- in a database with TimescaleDB, setup lists the matching tables instead of publishing all; see docs/connect/tenants.md#timescaledb")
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
