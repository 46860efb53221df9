package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const (
	maintenanceURL = "OUTBOXD_MAINTENANCE_URL"
	purgeAfter     = "OUTBOXD_PURGE_AFTER"
	markDelivered  = "OUTBOXD_MARK_DELIVERED"
)

func maintenanceVariables() []Variable {
	return []Variable{
		{
			Name:   maintenanceURL,
			Unset:  "the source URL",
			Secret: true,
			Description: "Database URL for the user that purges and marks rows, and that replaces or drops the publication in `recover` and `teardown`. " +
				"It must name the same database as `OUTBOXD_SOURCE_URL`. `OUTBOXD_SOURCE_USER` and `OUTBOXD_SOURCE_PASSWORD` do not apply to it.",
			kind: kind{"a URL like OUTBOXD_SOURCE_URL", setMaintenanceURL},
		},
		{
			Name:        purgeAfter,
			Unset:       "rows are kept",
			Description: "Continuously [delete delivered rows](../operate/purge.md) that are older than this, such as `5d`. With `0s` they are deleted soon after delivery.",
			kind:        kind{"a duration such as 12h or 7d, or 0s", setPurgeAfter},
		},
		{
			Name:        markDelivered,
			Unset:       "rows are not updated",
			Description: "SQL assignment that [marks each delivered row](../migrate/polling-relay.md#how-marking-works), such as `published_at = now()`.",
			kind:        kind{"the text after SET in an UPDATE, such as published_at = now()", setMarkDelivered},
		},
	}
}

func setMaintenanceURL(c *Config, v string) error {
	a, err := parseLoginURL(v)
	if err != nil {
		return err
	}
	c.Maintenance.Login.URL = a.String()
	return nil
}

func setPurgeAfter(c *Config, v string) error {
	if strings.TrimSpace(v) == "0" { // in many programs this means "off"
		return errors.New("is ambiguous: unset it to keep rows, or write 0s to delete them right after delivery")
	}
	age, err := parseDurationAtLeast(v, 0)
	if err != nil {
		return err
	}
	c.Maintenance.PurgeAfter = &age
	return nil
}

// statementStart matches a leading SET or UPDATE, but not a column of that name, as in "update = true".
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
	case v[0] == '\'', isQuoted(v): // a leading double quote alone is allowed, as in "sent" = true
		return errQuoted
	}
	c.Maintenance.MarkDelivered = v
	return nil
}

// checkMaintenance validates the maintenance settings against the others, and derives OUTBOXD_ON_UPDATE.
func (l *loader) checkMaintenance() {
	c := l.c
	l.checkMaintenanceURL()

	if tables, ok := l.settings["OUTBOXD_TABLES"]; ok && len(c.Tables) == 0 {
		for _, name := range []string{purgeAfter, markDelivered} {
			if l.isSet(name) {
				l.reject(name, "needs an outbox table, but OUTBOXD_TABLES is "+tables.value,
					"unset, because logical messages leave no rows")
			}
		}
	}

	if c.Maintenance.MarkDelivered == "" {
		return
	}
	// Marking updates outbox rows, and the connector reads those updates from the log like any others.
	switch c.OnUpdate {
	case "stop":
		l.problems = append(l.problems, Problem{
			Name:     "OUTBOXD_ON_UPDATE",
			Value:    "stop",
			Reason:   "would stop publishing at the first row that OUTBOXD_MARK_DELIVERED updates",
			Expected: "ignore or warn, or unset",
		})
	case "":
		c.OnUpdate = "ignore"
		c.Maintenance.derivedOnUpdate = true
		l.recordDerived("OUTBOXD_ON_UPDATE", c.OnUpdate)
	}
}

// IgnoresUpdates reports whether the operator has said that updates of outbox rows are intended.
func (c *Config) IgnoresUpdates() bool {
	return c.OnUpdate == "ignore" && !c.Maintenance.derivedOnUpdate
}

// KeysMayChange reports whether a record with a row's id and another key may be that row's, from before an intended
// update. With several tables, it could as well be another table's.
func (c *Config) KeysMayChange() bool { return c.HasOneTable() && c.IgnoresUpdates() }

// checkMaintenanceURL reports a maintenance URL that names another database than the source URL.
func (l *loader) checkMaintenanceURL() {
	source := l.c.Source
	given, isSet := l.settings[maintenanceURL]
	if !isSet || l.c.Maintenance.Login.URL == "" || source.Database == "" { // either URL is missing or invalid
		return
	}

	a, _ := parseURL(given.value) // it was parsed when it was set
	isMySQL := Source{Scheme: a.scheme}.MySQL()
	switch {
	case isMySQL != source.MySQL():
		l.reject(given.name, "is for a different type of database than OUTBOXD_SOURCE_URL", "a "+source.Scheme+":// URL")
	case a.database != source.Database:
		reason := fmt.Sprintf("names the database %q, but OUTBOXD_SOURCE_URL names %q", a.database, source.Database)
		l.reject(given.name, reason, "the same database")
	}
}

// LogShowsUpdates reports whether the log suffices to notice the updates of published columns. A table with a filter has
// rows that are not events, and the column that tells them apart may well be updated.
func (c *Config) LogShowsUpdates() bool { return c.Source.MySQL() && !c.Filters() }

// HasWorker reports whether `outboxd run` purges or marks rows in the background.
func (m Maintenance) HasWorker() bool { return m.PurgeAfter != nil || m.MarkDelivered != "" }
