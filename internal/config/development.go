package config

import (
	"slices"
	"strings"
)

// productionVariables have no effect on `outboxd dev`, which keeps no state, never writes to a table, and never stops for
// a decision. A copied env file may set them.
var productionVariables = []string{
	"OUTBOXD_START", "OUTBOXD_AUTO_SETUP", "OUTBOXD_SETUP_URL", "OUTBOXD_HTTP_TOKEN", "OUTBOXD_KAFKA_CREATE_TOPICS",
	"OUTBOXD_DELIVERY", "OUTBOXD_TRANSACTION_INTERVAL", "OUTBOXD_TRANSACTION_TIMEOUT",
	"OUTBOXD_ON_REJECT", "OUTBOXD_ON_UPDATE", "OUTBOXD_ON_LOST_POSITION",
	"OUTBOXD_POSTGRES_FAILOVER_SLOT", "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY", "OUTBOXD_MYSQL_SERVER_ID",
	maintenanceURL, purgeAfter, markDelivered,
}

// LoadDevelopment is Load for `outboxd dev`. The sink is stdout unless there are brokers. Checkpoint and Postgres name
// the state that `outboxd run` would keep, so that it can be looked for. ignored lists the variables that were left out.
func LoadDevelopment(environ []string, envFile ...string) (c *Config, ignored []string, _ []Warning, _ error) {
	production, _, _ := Load(environ, envFile...)
	isIgnored := func(entry string) bool {
		name, value, _ := strings.Cut(entry, "=")
		found := value != "" && slices.Contains(productionVariables, strings.TrimSuffix(name, fileSuffix))
		if found {
			ignored = append(ignored, name)
		}
		return found
	}
	environ = slices.DeleteFunc(slices.Clone(environ), isIgnored)
	envFile = slices.DeleteFunc(slices.Clone(envFile), isIgnored)
	slices.Sort(ignored)

	if len(production.Kafka.Brokers) == 0 {
		environ = append(environ, "OUTBOXD_SINK=stdout")
	}
	environ = append(environ, "OUTBOXD_CHECKPOINT="+fileCheckpoint) // a topic would require brokers
	c, warnings, err := Load(environ, envFile...)
	if production.Checkpoint.Topic == "" || len(c.Kafka.Brokers) > 0 {
		c.Checkpoint.Topic = production.Checkpoint.Topic
		c.Checkpoint.Path = production.Checkpoint.Path
	}
	c.Start = "snapshot"
	c.OnReject = "skip"
	c.OnStop = "exit"
	c.OnUpdate = "ignore"
	c.Kafka.CreateTopics = true
	return c, slices.Compact(ignored), warnings, err
}

// IsDefault reports whether a variable has its default because it is not set.
func (c *Config) IsDefault(name string) bool {
	return slices.ContainsFunc(c.values, func(v Value) bool { return v.Name == name && v.Origin == "default" })
}
