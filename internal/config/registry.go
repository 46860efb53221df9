package config

import (
	"errors"
	"strconv"
)

// Registry holds the connection settings of the Schema Registry.
type Registry struct {
	URL string // empty: none
}

// Schema selects the registered schema of a table's payloads.
type Schema struct {
	Subject string // template
	Version int    // 0: the latest
}

func registryVariables() []Variable {
	return []Variable{
		{Name: "OUTBOXD_SCHEMA_REGISTRY_URL", Unset: "required by `avro` and `json-schema`", Secret: true, Description: "Base URL of a registry with Confluent's API.",
			kind: text(func(c *Config) *string { return &c.Registry.URL })},
	}
}

// schemaVariables returns the event variables that select a schema.
func schemaVariables() []Variable {
	return []Variable{
		{Name: "OUTBOXD_SCHEMA_SUBJECT", Default: "{topic}-value", Description: "With `avro` and `json-schema`, the template of the subject whose schema encodes the payload.",
			kind: describedText("text with {topic} and the placeholders of OUTBOXD_TOPIC", func(c *Config) *string { return &c.Schema.Subject })},
		{Name: "OUTBOXD_SCHEMA_VERSION", Default: "latest", Description: "Version of that subject to use.",
			kind: kind{"latest, or a version number", func(c *Config, v string) error {
				n, err := strconv.ParseUint(v, 10, 31)
				if v != "latest" && (err != nil || n == 0) {
					return errors.New("is not a version")
				}
				c.Schema.Version = int(n)
				return nil
			}}},
	}
}

// checkRegistry checks that the formats that need a registry have one.
func (l *loader) checkRegistry(vars []Variable) {
	events := []Event{l.c.Event}
	for _, t := range l.c.TableOverrides {
		events = append(events, t.Event)
	}
	const name = "OUTBOXD_SCHEMA_REGISTRY_URL"
	for _, e := range events {
		if (e.PayloadFormat == "avro" || e.PayloadFormat == "json-schema") && l.c.Registry.URL == "" && !l.hasProblem(vars, name) {
			l.reject(name, "is required by the payload format "+e.PayloadFormat, "")
		}
	}
}
