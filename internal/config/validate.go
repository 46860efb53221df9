package config

import (
	"fmt"
	"strings"
)

// checkRouting rejects a topic template together with a route, because each of them decides the topic.
func (l *loader) checkRouting() {
	if l.isSet("OUTBOXD_TOPIC") && l.c.Route != (Route{}) {
		l.rejectTopicConflict(Prefix)
	}
}

// rejectTopicConflict records that conflict for the variables with prefix: the global ones, or those of one table.
func (l *loader) rejectTopicConflict(prefix string) {
	l.reject(prefix+"TOPIC", "and "+prefix+"TOPIC_ROUTE_… are both set", "only one of them")
}

// checkRequired reports missing variables, except those already reported as invalid.
func (l *loader) checkRequired() {
	missing := func(name, reason string) {
		if !l.hasProblem(name) {
			l.reject(name, reason, definition(l.vars, name).expected)
		}
	}
	if !l.isSet("OUTBOXD_SOURCE_URL") {
		missing("OUTBOXD_SOURCE_URL", "is required")
	}

	// With OUTBOXD_TABLES=none, the only events are Postgres's logical messages.
	nothingToPublish := len(l.c.Tables) == 0 && l.c.Postgres.MessagePrefix == ""
	if tables, ok := l.settings["OUTBOXD_TABLES"]; ok && nothingToPublish {
		missing("OUTBOXD_POSTGRES_MESSAGE_PREFIX", "is required by OUTBOXD_TABLES="+tables.value)
	}

	if len(l.c.Kafka.Brokers) > 0 {
		return
	}
	switch {
	case l.c.PublishesToKafka():
		missing("OUTBOXD_KAFKA_BROKERS", "is required")
	case l.c.Checkpoint.Topic != "":
		missing("OUTBOXD_KAFKA_BROKERS", "is required by OUTBOXD_CHECKPOINT="+l.c.Checkpoint.String())
	}
}

// checkSourceType reports settings meant for a different type of database.
func (l *loader) checkSourceType() {
	setupURLDiffers := l.c.Source.Scheme == "postgres" && !strings.HasPrefix(l.c.SetupURL.URL, "postgres://")
	for i := range l.vars {
		v := &l.vars[i]
		s, set := l.settings[v.Name]
		if !set {
			continue
		}
		switch {
		case !appliesTo(v.Name, l.c.Source):
			l.reject(s.name, "is set but the source is "+l.c.Source.Scheme+"://", "unset")
		case v.Name == "OUTBOXD_SETUP_URL" && setupURLDiffers:
			l.reject(s.name, "is for a different type of database than OUTBOXD_SOURCE_URL", v.expected)
		}
	}
}

// appliesTo reports whether the variable applies to the source's type of database.
// MySQL has no use for OUTBOXD_SETUP_URL because setup creates nothing there.
func appliesTo(name string, s Source) bool {
	switch {
	case s.Scheme == "": // the source URL is missing or invalid, so the type is unknown
		return true
	case s.MySQL():
		return !strings.HasPrefix(name, "OUTBOXD_POSTGRES_") && name != "OUTBOXD_SETUP_URL"
	}
	return !strings.HasPrefix(name, "OUTBOXD_MYSQL_")
}

// checkTokens requires different HTTP tokens for viewing the status and for running commands.
func (l *loader) checkTokens() {
	view := l.settings["OUTBOXD_HTTP_VIEW_TOKEN"]
	command := l.settings["OUTBOXD_HTTP_TOKEN"]
	if command.value != "" && trimBearerToken(command.value) == trimBearerToken(view.value) {
		l.reject(command.name, "is the same token as "+view.name, "a different token, so that viewers cannot run commands")
	}
}

func (l *loader) checkRecovery() {
	const name = "OUTBOXD_ON_LOST_POSITION"
	if !l.c.RecoversAutomatically() {
		return
	}
	switch {
	case !l.c.PublishesToKafka():
		l.reject(name, "is recover, which compares the table with Kafka, but OUTBOXD_SINK is "+l.c.Sink, "stop")
	case l.c.Postgres.MessagePrefix != "":
		l.reject(name, "is recover, but no table keeps the logical messages of OUTBOXD_POSTGRES_MESSAGE_PREFIX", "stop")
	}
}

func (l *loader) checkDeadLetter() {
	if !l.c.PublishesToKafka() && l.c.OnReject == "dead-letter" {
		l.problems = append(l.problems, Problem{
			Name:     "OUTBOXD_ON_REJECT",
			Value:    "dead-letter",
			Reason:   "requires Kafka, but OUTBOXD_SINK is " + l.c.Sink,
			Expected: "stop or skip, or OUTBOXD_SINK=kafka",
		})
	}
}

func (l *loader) checkExactlyOnce() {
	c := l.c
	if c.Delivery != ExactlyOnce {
		return
	}
	if !c.PublishesToKafka() {
		l.reject("OUTBOXD_SINK", "does not support transactions, but OUTBOXD_DELIVERY is exactly-once",
			"kafka, or OUTBOXD_DELIVERY=at-least-once")
	} else if c.Checkpoint.Path != "" {
		l.reject("OUTBOXD_CHECKPOINT", "is a file, but OUTBOXD_DELIVERY is exactly-once",
			"kafka:TOPIC, or OUTBOXD_DELIVERY=at-least-once")
	}
	if c.Transaction.Timeout > 0 && c.Transaction.Interval > c.Transaction.Timeout/3 {
		reason := fmt.Sprintf("is more than a third of OUTBOXD_TRANSACTION_TIMEOUT (%s)", c.Transaction.Timeout)
		l.reject("OUTBOXD_TRANSACTION_INTERVAL", reason, "at most a third of the timeout")
	}
}

// NeedsKafkaSink reports whether Load rejects the settings with any other sink.
func (c *Config) NeedsKafkaSink() bool {
	return c.RecoversAutomatically() || c.OnReject == "dead-letter" || c.Delivery == ExactlyOnce
}
