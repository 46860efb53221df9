package debezium

import (
	"errors"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// importKind determines the kind of database from connector.class.
func (tr *translator) importKind() error {
	class := tr.take("connector.class", "")

	// Kafka Connect accepts a class with or without the suffix, and a subclass usually keeps the end of the name.
	name := strings.TrimSuffix(class, "Connector")
	switch {
	case strings.HasSuffix(name, "Postgres"):
		tr.result.Kind = "postgres"
	case strings.HasSuffix(name, "MySql"):
		tr.result.Kind = "mysql"
	case strings.HasSuffix(name, "MariaDb"):
		tr.result.Kind = "mariadb"
	default:
		return tr.classError(class)
	}
	return nil
}

// classError explains why a connector's class is not imported.
func (tr *translator) classError(class string) error {
	const option = "connector.class"
	name := simpleClassName(class)
	// Confluent Cloud's connectors have names such as PostgresCdcSourceV2.
	database, _, isConfluentCloud := strings.Cut(name, "CdcSource")
	if isConfluentCloud {
		name = database + "Connector"
	}

	// nearest is the supported class with the most similar name, and edits is the edit distance to it.
	nearest, edits := config.Nearest(name, []string{"PostgresConnector", "MySqlConnector", "MariaDbConnector"})
	flags := setFlag(option, nearest)
	unknown := fmt.Sprintf("%s %.200q is not a Debezium connector for PostgreSQL, MySQL or MariaDB", option, class)
	switch {
	case tr.unresolved[option]:
		return fmt.Errorf("%s has a placeholder: pass --resolve, or %s", option, setFlag(option, "CLASS"))
	case strings.ContainsAny(class, `"'`):
		return fmt.Errorf("%s has quotes, which in a properties file are part of the value: remove them from every option", option)
	case nearest == "" || edits > maxTypoEdits:
		return errors.New(unknown)
	case !isConfluentCloud:
		return fmt.Errorf("%s: if it is misspelled, pass %s", unknown, flags)
	}

	// The class is Confluent Cloud's version of a supported connector.
	if nearest == "PostgresConnector" && !tr.has("plugin.name") {
		flags += " " + setFlag("plugin.name", "pgoutput")
	}
	return fmt.Errorf("%s %.200q is a connector of Confluent Cloud, whose own options and defaults are not translated. "+
		"To import its Debezium options, pass %s, and --set for the converters that match its output formats. "+
		"Then compare the records in a shadow run (docs/migrate/debezium.md)", option, class, flags)
}

// noRouterError returns the error for a connector whose transforms do not include the Outbox Event Router. If a router
// is defined but not listed in the option transforms, the error says how to add it.
func (tr *translator) noRouterError() error {
	for _, option := range tr.withPrefix("transforms.") {
		name, isType := strings.CutSuffix(strings.TrimPrefix(option, "transforms."), ".type")
		if isType && (step{class: tr.peek(option)}).isRouter() {
			withRouter := strings.TrimPrefix(tr.peek("transforms")+","+name, ",")
			return fmt.Errorf("the connector is not an outbox relay: transforms does not list the router %q. "+
				"If the running connector uses it, pass %s",
				name, setFlag("transforms", withRouter))
		}
	}
	return errors.New("the connector is not an outbox relay: it does not use " + eventRouter)
}
