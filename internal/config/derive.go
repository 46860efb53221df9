package config

import (
	"net"
	"slices"
	"strconv"
)

// derive computes the defaults that depend on other settings.
func (l *loader) derive() {
	c := l.c
	l.deriveLogins()
	_, listsHeaders := l.settings[headersVariable]
	c.AddSource = !listsHeaders && c.hasSeveralTables()
	l.c.Kafka.Security.PasswordFix = l.settings["OUTBOXD_KAFKA_SASL_PASSWORD"].passwordFix()
	c.HTTPViewToken = l.secretOf("OUTBOXD_HTTP_VIEW_TOKEN")
	c.HTTPToken = l.secretOf("OUTBOXD_HTTP_TOKEN")
	l.deriveHideKeys()

	l.deriveConnectorName() // first, because the next two use it
	l.deriveCheckpoint()
	l.derivePostgresNames()

	// Do not display the defaults of the other type of database.
	c.values = slices.DeleteFunc(c.values, func(v Value) bool {
		return v.Origin == "default" && !appliesTo(v.Name, c.Source)
	})
}

// deriveHideKeys hides the keys, which are often personal data, if anybody on the network could read them.
func (l *loader) deriveHideKeys() {
	c := l.c
	if l.isSet("OUTBOXD_HIDE_KEYS") {
		return
	}
	host, _, _ := net.SplitHostPort(c.HTTPAddr)
	c.HideKeys = c.HTTPAddr != "" && !isLoopback(host) && c.HTTPViewToken == nil
	l.recordDerived("OUTBOXD_HIDE_KEYS", strconv.FormatBool(c.HideKeys))
}

func (l *loader) deriveConnectorName() {
	c := l.c
	if c.Name != "" || c.Source.Database == "" {
		return
	}
	switch {
	case len(c.Tables) > 0:
		c.Name = c.DefaultName(c.Tables[0])
	case c.Postgres.MessagePrefix != "": // only logical messages are published, so their prefix stands in for a table
		c.Name = deriveName(c.Source.Database, "", Table{Name: c.Postgres.MessagePrefix})
	default:
		return
	}
	l.recordDerived("OUTBOXD_NAME", c.Name)
}

func (l *loader) deriveCheckpoint() {
	c := l.c
	if c.Checkpoint.Topic != "" || c.Checkpoint.Path != "" {
		return
	}
	store := fileCheckpoint
	if c.PublishesToKafka() {
		store = "kafka:" + c.DefaultTopic()
	}
	_ = c.Checkpoint.set(store) // the defaults are valid
	l.recordDerived("OUTBOXD_CHECKPOINT", store)
}

// derivePostgresNames names the slot and the publication after the connector.
func (l *loader) derivePostgresNames() {
	c := l.c
	if c.Name == "" || c.Source.MySQL() {
		return
	}
	pgName := postgresName(c.Name)
	if c.Postgres.Slot == "" {
		c.Postgres.Slot = pgName
		l.recordDerived("OUTBOXD_POSTGRES_SLOT", pgName)
	}
	if c.Postgres.Publication == "" {
		c.Postgres.Publication = pgName
		l.recordDerived("OUTBOXD_POSTGRES_PUBLICATION", pgName)
	}
}

// recordDerived makes Config.Values show a computed value for a variable that is not set.
func (l *loader) recordDerived(name, value string) {
	for i := range l.c.values {
		if v := &l.c.values[i]; v.Name == name && v.Origin == "default" {
			v.Value = value
			v.Origin = "derived"
			v.Unset = ""
		}
	}
}
