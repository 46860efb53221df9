package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestMaintenanceSettings(t *testing.T) {
	t.Parallel()
	c, _, err := Load(with("OUTBOXD_MAINTENANCE_URL=postgresql://janitor:hunter2@primary/shop", "OUTBOXD_SOURCE_USER=other", "OUTBOXD_SOURCE_PASSWORD=theirs",
		"OUTBOXD_PURGE_AFTER=7d", `OUTBOXD_MARK_DELIVERED= "status" = 'processed', "at" = "made" `))
	if err != nil {
		t.Fatal(err)
	}
	m := c.Maintenance
	if password, _ := passwordOf(m.Login); m.Login.URL != "postgres://janitor@primary/shop" || password != "hunter2" {
		t.Errorf("login %+v with password %q", m.Login, password)
	}
	if *m.PurgeAfter != 7*24*time.Hour || m.MarkDelivered != `"status" = 'processed', "at" = "made"` {
		t.Errorf("purge after %s, assignment %q", m.PurgeAfter, m.MarkDelivered)
	}
	if shown := fmt.Sprint(c.Values()); strings.Contains(shown, "hunter2") || !strings.Contains(shown, "janitor:***@primary") {
		t.Errorf("the password is not masked in %s", shown)
	}

	c, _, err = Load(with("OUTBOXD_SOURCE_URL=mysql://relay@db/shop", "OUTBOXD_MAINTENANCE_URL=mariadb://janitor@db/shop", "OUTBOXD_PURGE_AFTER=0s"))
	if err != nil || *c.Maintenance.PurgeAfter != 0 {
		t.Errorf("mariadb:// beside mysql://, and 0s: %v", err)
	}
}

func TestMaintenancePasswordFileIsReread(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "url")
	write := func(password string) {
		if err := os.WriteFile(path, []byte("postgres://janitor:"+password+"@primary/shop\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old")
	c, _, err := Load(with("OUTBOXD_MAINTENANCE_URL_FILE=" + path))
	if err != nil {
		t.Fatal(err)
	}
	write("new")
	if password, err := passwordOf(c.Maintenance.Login); password != "new" {
		t.Errorf("password %q, %v", password, err)
	}
}

func TestMarkingIgnoresUpdatesByDefault(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]Value{
		"":     {Name: "OUTBOXD_ON_UPDATE", Value: "ignore", Origin: "derived"},
		"warn": {Name: "OUTBOXD_ON_UPDATE", Value: "warn", Origin: "environment"},
	} {
		c, _, err := Load(with("OUTBOXD_MARK_DELIVERED=sent = true", "OUTBOXD_ON_UPDATE="+setting))
		if err != nil || c.OnUpdate != want.Value || !slices.Contains(c.Values(), want) {
			t.Errorf("OUTBOXD_ON_UPDATE=%s: got %q, %v", setting, c.OnUpdate, err)
		}
	}
}

func TestInvalidMaintenanceSettings(t *testing.T) {
	t.Parallel()
	const noTables = "OUTBOXD_TABLES=none|OUTBOXD_POSTGRES_MESSAGE_PREFIX=events|"
	for settings, want := range map[string]string{
		"OUTBOXD_MAINTENANCE_URL=mysql://u:hunter2@db/shop":                 "different type of database",
		"OUTBOXD_MAINTENANCE_URL=postgres://u:hunter2@db/staging":           `"staging", but OUTBOXD_SOURCE_URL names "shop"`,
		"OUTBOXD_MAINTENANCE_URL=postgres://u:hunter2@db/shop?dbname=other": `names the database "other"`,
		"OUTBOXD_MAINTENANCE_URL=postgres://u:hunter2#@db/shop":             "percent-encode",
		"OUTBOXD_MAINTENANCE_URL=u:hunter2@db/shop":                         "is not a URL",
		"OUTBOXD_PURGE_AFTER=0":                                             "is ambiguous",
		"OUTBOXD_PURGE_AFTER=7":                                             "a duration such as",
		"OUTBOXD_PURGE_AFTER=-1h":                                           "a duration such as",
		noTables + "OUTBOXD_PURGE_AFTER=1d":                                 "needs an outbox table",
		noTables + "OUTBOXD_MARK_DELIVERED=sent = true":                     "needs an outbox table",
		"OUTBOXD_MARK_DELIVERED=true":                                       "is not an assignment",
		"OUTBOXD_MARK_DELIVERED= ":                                          "is not an assignment",
		"OUTBOXD_MARK_DELIVERED=set sent = true":                            "must not include UPDATE or SET",
		"OUTBOXD_MARK_DELIVERED=UPDATE outbox SET sent = true":              "must not include UPDATE or SET",
		"OUTBOXD_MARK_DELIVERED=sent = true;":                               "semicolon",
		`OUTBOXD_MARK_DELIVERED="status = 'processed'"`:                     "enclosed in quotes",
		"OUTBOXD_MARK_DELIVERED='sent = true'":                              "enclosed in quotes",
		"OUTBOXD_MARK_DELIVERED=sent = true|OUTBOXD_ON_UPDATE=stop":         "would stop publishing",
	} {
		_, _, err := Load(with(strings.Split(settings, "|")...))
		if ps := problems(t, err); len(ps) != 1 || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want one problem with %q", settings, err, want)
		}
		if text := fmt.Sprintf("%v %+v", err, problems(t, err)); strings.Contains(text, "hunter2") || strings.Contains(text, "OUTBOXD_SOURCE_PASSWORD") {
			t.Errorf("%s: %s", settings, text)
		}
	}
}
