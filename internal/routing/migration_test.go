package routing

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// refusalOf returns the fault for a table that has published events as before, and is now as after.
func refusalOf(c *config.Config, before, after *source.Table) *fault.Error {
	last, now := settingsOf(c, before), settingsOf(c, after)
	m := evidence.Migration{Table: after, Topic: last.TopicBy != now.TopicBy, Key: last.KeyBy != now.KeyBy, HasEvents: true}
	if !m.Topic && !m.Key {
		return nil
	}
	return fault.As(refuseMigration(c, m))
}

func TestWhichMigrationsAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ before, after, env, want string }{
		{"aggregate_id", "aggregate_id aggregate_type", "", "the topic of"},
		{"aggregate_id", "aggregate_id aggregatetype", "OUTBOXD_TOPIC=outbox.event.{aggregate_type}", "the topic of"},
		{"aggregate_type", "aggregate_type aggregate_id", "", "the key of"},
		{"aggregate_type aggregate_id", "kind order_id", "", "the topic and the key of"},
		{"aggregate_type aggregate_id", "aggregatetype aggregateid", "", ""},
		{"aggregate_id", "aggregate_id event_type tenant", "", ""},
		{"aggregate_id", "aggregate_id aggregate_type", "OUTBOXD_TOPIC=shop", ""},
		{"aggregate_id", "aggregate_id aggregate_type", "OUTBOXD_TOPIC_ROUTE_BY={table}", ""},
		{"aggregate_id", "aggregate_id aggregate_type", "OUTBOXD_COLUMN_AGGREGATE_TYPE=none", ""},
		{"order_id", "order_id aggregate_id", "OUTBOXD_COLUMN_AGGREGATE_ID=order_id", ""},
	} {
		cfg := configtest.Load(t, strings.Fields(c.env)...)
		refusal := refusalOf(cfg, textTable("outbox id payload "+c.before), textTable("outbox id payload "+c.after))
		if (refusal != nil) != (c.want != "") || (refusal != nil && !strings.Contains(refusal.Summary(), c.want)) {
			t.Errorf("%+v: got %v", c, refusal)
		}
	}
}

func TestFixOfAnAddedKeyLeavesOtherTablesAlone(t *testing.T) {
	t.Parallel()
	before, after := textTable("outbox id payload"), textTable("outbox id payload aggregate_id")
	other := textTable("bills id payload aggregate_id")
	cfg := configtest.Load(t, "OUTBOXD_TABLES=outbox,bills")
	fix := refusalOf(cfg, before, after).Fix.String()
	require.Equal(t, "the fix gives the table an alias", strings.Contains(fix, "write public_outbox= before its name"), true)

	aliased := []string{"OUTBOXD_TABLES=public_outbox=outbox,bills"}
	settings := configtest.Pasted(t, fix, aliased...)
	require.Equal(t, "printed settings", len(settings), 2)
	for i, wantKept := range []bool{true, false} {
		fixed := configtest.Load(t, slices.Concat(aliased, settings[i:i+1])...)
		expect.Equal(t, settings[i]+" ends the default", settingsOf(fixed, after).KeyBy, "")
		expect.Equal(t, settings[i]+" keeps the key", settingsOf(fixed, after).SamePlace(settingsOf(cfg, before)), wantKept)
		expect.Equal(t, settings[i]+": the other table", settingsOf(fixed, other), settingsOf(cfg, other))
	}
}

func TestTenantWithoutEventsMayBeMigrated(t *testing.T) {
	t.Parallel()
	cfg := configtest.Load(t, "OUTBOXD_TABLES=*.outbox")
	m := evidence.Migration{Table: textTable("outbox id payload aggregate_id"), Key: true}
	expect.Equal(t, "refused without events", refuseMigration(cfg, m) != nil, false)
	m.HasEvents = true
	expect.Equal(t, "refused with events", refuseMigration(cfg, m) != nil, true)
}
