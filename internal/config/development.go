package config

import (
	"slices"
	"strings"
)

// productionVariables have no effect on `outboxd dev`, which keeps no state, never writes to a table, and never stops
// for a decision. A copied env file may set them.
var productionVariables = []string{
	"OUTBOXD_START", "OUTBOXD_AUTO_SETUP", "OUTBOXD_SETUP_URL", "OUTBOXD_HTTP_TOKEN", "OUTBOXD_KAFKA_CREATE_TOPICS",
	"OUTBOXD_DELIVERY", "OUTBOXD_TRANSACTION_INTERVAL", "OUTBOXD_TRANSACTION_TIMEOUT",
	"OUTBOXD_ON_REJECT", "OUTBOXD_ON_UPDATE", "OUTBOXD_ON_REUSED_IDS", "OUTBOXD_ON_LOST_POSITION",
	"OUTBOXD_POSTGRES_FAILOVER_SLOT", "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY", "OUTBOXD_MYSQL_SERVER_ID",
	maintenanceURL, purgeAfter, markDelivered,
}

// LoadDevelopment is Load for `outboxd dev`. The sink is stdout unless there are brokers. ignored lists the production
// variables that were set.
//
// Although dev keeps no state, c.Checkpoint and c.Postgres name the state that `outboxd run` would keep with the same
// settings. dev looks there to find out whether a connector already publishes the table.
func LoadDevelopment(environ []string, envFile ...string) (c *Config, ignored []string, _ []Warning, _ error) {
	// These are the settings of `outboxd run`. The second Load reports those of their problems that matter to dev.
	production, _, _ := Load(environ, envFile...)

	environ, ignoredInEnviron := withoutProductionVariables(environ)
	envFile, ignoredInFile := withoutProductionVariables(envFile)
	ignored = slices.Concat(ignoredInEnviron, ignoredInFile)
	if production.IgnoresUpdates() { // that changes the records, so it applies to dev too
		ignored = slices.DeleteFunc(ignored, func(name string) bool { return name == "OUTBOXD_ON_UPDATE" })
	}
	slices.Sort(ignored)

	if len(production.Kafka.Brokers) == 0 {
		environ = append(environ, "OUTBOXD_SINK=stdout")
	}
	environ = append(environ, "OUTBOXD_CHECKPOINT="+fileCheckpoint) // a topic would require brokers

	c, warnings, err := LoadLenient(environ, envFile...) // c is not nil, even after an error

	if production.Checkpoint.Topic == "" || len(c.Kafka.Brokers) > 0 { // a topic cannot be read without brokers
		c.Checkpoint.Topic = production.Checkpoint.Topic
		c.Checkpoint.Path = production.Checkpoint.Path
	}
	c.Start = "snapshot"
	c.OnReject = "skip"
	c.OnStop = "exit"
	c.OnUpdate = "ignore"
	c.Maintenance.derivedOnUpdate = !production.IgnoresUpdates()
	c.Kafka.CreateTopics = true
	return c, slices.Compact(ignored), warnings, err
}

// withoutProductionVariables returns the other NAME=value entries, and the names of those that it removed.
func withoutProductionVariables(entries []string) (kept, removed []string) {
	for _, entry := range entries {
		name, value, _ := strings.Cut(entry, "=")
		if value != "" && slices.Contains(productionVariables, strings.TrimSuffix(name, fileSuffix)) {
			removed = append(removed, name)
		} else {
			kept = append(kept, entry)
		}
	}
	return kept, removed
}
