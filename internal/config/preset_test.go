package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/preset"
)

func mustLoad(t *testing.T, env ...string) *Config {
	t.Helper()
	c, warnings, err := Load(with(env...))
	if err != nil || len(warnings) > 0 {
		t.Fatalf("%v: %v, %v", env, warnings, err)
	}
	return c
}

func TestEveryPresetSettingIsShownWithItsOrigin(t *testing.T) {
	t.Parallel()
	for _, p := range preset.All() {
		for _, prefix := range []string{Prefix, "OUTBOXD_TABLE_A_"} {
			values := mustLoad(t, "OUTBOXD_TABLES=a=outbox", prefix+"PRESET="+p.Name).Values()
			for name, value := range p.Settings {
				if want := (Value{Name: prefix + name, Value: value, Origin: "preset:" + p.Name}); !slices.Contains(values, want) {
					t.Errorf("missing: %+v", want)
				}
			}
		}
	}
}

func TestExplicitVariablesWinOverPreset(t *testing.T) {
	t.Parallel()
	for env, want := range map[string]string{
		"PRESET=Symfony":                                                       "body {column:queue_name}",
		"PRESET=symfony COLUMN_PAYLOAD=x":                                      "x {column:queue_name}",
		"PRESET=symfony TOPIC_ROUTE_BY=x":                                      "body {x  }",
		"PRESET=symfony TABLE_A_TOPIC_ROUTE_BY=x":                              "body {x  }",
		"PRESET=masstransit TOPIC_ROUTE_REPLACEMENT=$2":                        "Body:$.message {MessageType urn:message:([^:;]+):([^;]+).* $2}",
		"PRESET=masstransit TABLE_A_TOPIC_ROUTE_REGEX=(a)(b)":                  "Body:$.message {MessageType (a)(b) $1.$2}",
		"PRESET=masstransit TOPIC_ROUTE_REGEX=(a)(b) TABLE_A_TOPIC=t":          "Body:$.message t",
		"PRESET=django TOPIC=t":                                                "body t",
		"PRESET=django TABLE_A_TOPIC=t":                                        "body t",
		"TABLE_A_PRESET=django TOPIC=t":                                        "body t",
		"PRESET=django TOPIC_ROUTE_REPLACEMENT=x.$1":                           "body {destination .*/([^/]+) x.$1}",
		"PRESET=django TABLE_A_TOPIC_ROUTE_REPLACEMENT=x.$1":                   "body {destination .*/([^/]+) x.$1}",
		"TOPIC=t TABLE_A_PRESET=django TABLE_A_TOPIC_ROUTE_REPLACEMENT=x.$1":   "body {destination .*/([^/]+) x.$1}",
		"PRESET=django TABLE_A_PRESET=efcore":                                  "Content outbox.event.{aggregate_type}",
		"PRESET=django TABLE_A_PRESET=none":                                    " outbox.event.{aggregate_type}",
		"COLUMN_PAYLOAD=global TABLE_A_PRESET=efcore":                          "global outbox.event.{aggregate_type}",
		"COLUMN_PAYLOAD=global TABLE_A_PRESET=efcore TABLE_A_COLUMN_PAYLOAD=x": "x outbox.event.{aggregate_type}",
	} {
		for _, table := range []string{"a=outbox", "outbox"} {
			if table == "outbox" && strings.Contains(env, "TABLE_A_") {
				continue
			}
			settings := strings.Fields(strings.ReplaceAll(" TABLES="+table+" "+env, " ", " "+Prefix))
			e, _ := mustLoad(t, settings...).EventOf("public", "outbox")
			topic := e.Topic
			if e.Route != (Route{}) {
				topic = fmt.Sprint(e.Route)
			}
			if got := e.Columns.Payload + " " + topic; got != want {
				t.Errorf("%s, table %s: %q, want %q", env, table, got, want)
			}
		}
	}
}

func TestInvalidPresetAndFilterSettings(t *testing.T) {
	t.Parallel()
	for env, want := range map[string]string{
		"OUTBOXD_PRESET=spring":                          "masstransit, modulith",
		"OUTBOXD_FILTER_BY=queue":                        "OUTBOXD_FILTER_REGEX is required by OUTBOXD_FILTER_BY",
		"OUTBOXD_PRESET=modulith OUTBOXD_PURGE_AFTER=1h": "OUTBOXD_PURGE_AFTER cannot be used with OUTBOXD_FILTER_BY",
		"OUTBOXD_TABLES=a=outbox OUTBOXD_TABLE_A_PRESET=modulith OUTBOXD_MARK_DELIVERED=done=1": "OUTBOXD_MARK_DELIVERED cannot be used with OUTBOXD_FILTER_BY",
	} {
		if _, _, err := Load(with(strings.Fields(env)...)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", env, err)
		}
	}
	if err := mustLoad(t, "OUTBOXD_PRESET=modulith").RefuseFilter("outboxd purge"); err == nil {
		t.Error("purge is allowed with a filter")
	}
	if err := mustLoad(t, "OUTBOXD_PRESET=modulith", "OUTBOXD_FILTER_BY=none", "OUTBOXD_PURGE_AFTER=1h").RefuseFilter("outboxd purge"); err != nil {
		t.Errorf("without the filter: %v", err)
	}
}

func TestEventKeywordsInAnyCase(t *testing.T) {
	t.Parallel()
	c := mustLoad(t, "OUTBOXD_HEADERS=ID,event_type:Kind", "OUTBOXD_COLUMN_PLACEMENT=Tenant:HEADER", "OUTBOXD_TOPIC=A.{AGGREGATE_TYPE}.{Column:Region}")
	if got, want := fmt.Sprint(c.Headers, c.Placement, " ", c.Topic), "[{id id} {eventType Kind}] [{Tenant header }] A.{aggregate_type}.{column:Region}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
