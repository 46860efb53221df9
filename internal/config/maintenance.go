package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

const (
	maintenanceURL = "OUTBOXD_MAINTENANCE_URL"
	purgeAfter     = "OUTBOXD_PURGE_AFTER"
	markDelivered  = "OUTBOXD_MARK_DELIVERED"
)

func maintenanceVariables() []Variable {
	return []Variable{
		{Name: maintenanceURL, Unset: "the source URL", Secret: true,
			Description: "Database URL for the user that purges and marks rows, and that replaces or drops the publication in `recover` and `teardown`. It must name the same database as `OUTBOXD_SOURCE_URL`. `OUTBOXD_SOURCE_USER` and `OUTBOXD_SOURCE_PASSWORD` do not apply to it.",
			kind:        kind{"a URL like OUTBOXD_SOURCE_URL", setMaintenanceURL}},
		{Name: purgeAfter, Unset: "rows are kept", Description: "Continuously delete delivered rows that are older than this, such as `7d`. With `0s` they are deleted soon after delivery.",
			kind: kind{"a duration such as 12h or 7d, or 0s", setPurgeAfter}},
		{Name: markDelivered, Unset: "rows are not updated", Description: "SQL assignment to apply to each row after its event is delivered and checkpointed, such as `published_at = now()`. See [Migrating from a polling relay](../migrate/polling-relay.md).",
			kind: kind{"the text after SET in an UPDATE, such as published_at = now()", setMarkDelivered}},
	}
}

func setMaintenanceURL(c *Config, v string) error {
	a, err := parseLoginURL(v)
	if err == nil {
		c.Maintenance.Login.URL = a.String()
	}
	return err
}

func setPurgeAfter(c *Config, v string) error {
	if strings.TrimSpace(v) == "0" { // in many programs this means "off"
		return errors.New("is ambiguous: unset it to keep rows, or write 0s to delete them right after delivery")
	}
	var age time.Duration
	err := duration(func(*Config) *time.Duration { return &age }, 0).set(c, v)
	if err == nil {
		c.Maintenance.PurgeAfter = &age
	}
	return err
}

var statementStart = regexp.MustCompile(`(?i)^(set|update)\s+[^=\s]`)

// setMarkDelivered catches the mistakes that need no database. The source validates the SQL.
func setMarkDelivered(c *Config, v string) error {
	v = strings.TrimSpace(v)
	switch {
	case !strings.Contains(v, "="):
		return errors.New("is not an assignment; unset it to leave rows unmarked")
	case statementStart.MatchString(v):
		return errors.New("must not include UPDATE or SET")
	case strings.HasSuffix(v, ";"):
		return errors.New("must not end with a semicolon")
	case v[0] == '\'', v[0] == '"' && strings.IndexByte(v[1:], '"') == len(v)-2:
		return errQuoted
	}
	c.Maintenance.MarkDelivered = v
	return nil
}

// checkMaintenance validates the maintenance settings against the others, and derives OUTBOXD_ON_UPDATE.
func (l *loader) checkMaintenance() {
	c := l.c
	if s, ok := l.settings[maintenanceURL]; ok && c.Maintenance.Login.URL != "" && c.Source.Database != "" {
		a, _ := parseURL(s.value) // it was parsed when it was set
		switch {
		case (Source{Scheme: a.scheme}).MySQL() != c.Source.MySQL():
			l.reject(s.name, "is for a different type of database than OUTBOXD_SOURCE_URL", "a "+c.Source.Scheme+":// URL")
		case a.database != c.Source.Database:
			l.reject(s.name, fmt.Sprintf("names the database %q, but OUTBOXD_SOURCE_URL names %q", a.database, c.Source.Database), "the same database")
		}
	}
	if tables, ok := l.settings["OUTBOXD_TABLES"]; ok && len(c.Tables) == 0 {
		for _, name := range []string{purgeAfter, markDelivered} {
			if _, set := l.settings[name]; set {
				l.reject(name, "needs an outbox table, but OUTBOXD_TABLES is "+tables.value, "unset, because logical messages leave no rows")
			}
		}
	}
	switch {
	case c.Maintenance.MarkDelivered == "":
	case c.OnUpdate == "stop":
		l.problems = append(l.problems, Problem{Name: "OUTBOXD_ON_UPDATE", Value: "stop",
			Reason: "would stop publishing at the first row that " + markDelivered + " updates", Expected: "ignore or warn, or unset"})
	case c.OnUpdate == "":
		c.OnUpdate = "ignore"
		l.recordDerived("OUTBOXD_ON_UPDATE", c.OnUpdate)
	}
}
