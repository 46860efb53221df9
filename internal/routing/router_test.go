package routing

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

func TestSeveralTablesGetTheSourceHeader(t *testing.T) {
	t.Parallel()
	const several, added = "OUTBOXD_TABLES=outbox,bills ", "id=id source=/shop/public.outbox"
	table := textTable("outbox id aggregate_id payload origin own other")
	row := source.Row{Table: table, Tx: &source.Tx{}}
	for _, text := range []string{"id", "key", "{}", "web", `{"source": "app"}`, `{"locale": "de"}`} {
		row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(text)})
	}
	for env, want := range map[string]string{
		"":                              "id=id",
		several:                         added,
		"OUTBOXD_TABLES=*.outbox":       added,
		"OUTBOXD_TABLES=a=outbox":       "id=id",
		"OUTBOXD_TABLES=a=outbox,bills": added,
		"OUTBOXD_TABLES=a=outbox,bills OUTBOXD_HEADERS=id":         "id=id",
		"OUTBOXD_TABLES=a=outbox,bills OUTBOXD_TABLE_A_HEADERS=id": "id=id",
		"OUTBOXD_TABLES=outbox,b=bills OUTBOXD_TABLE_B_HEADERS=id": added,
		several + "OUTBOXD_HEADERS=id,eventType,aggregateType":     "id=id",
		several + "OUTBOXD_HEADERS=none":                           "",
		several + "OUTBOXD_COLUMN_PLACEMENT=origin:header:source":  "id=id source=web",
		several + "OUTBOXD_COLUMN_HEADERS=own":                     "id=id source=app",
		several + "OUTBOXD_COLUMN_HEADERS=other":                   "id=id locale=de source=/shop/public.outbox",
		several + "OUTBOXD_HEADER_FORMAT=connect-json":             `id="id" source="/shop/public.outbox"`,
	} {
		c := configtest.Load(t, strings.Fields(env+" OUTBOXD_NAME=shop")...)
		router, err := NewRouter(c)
		require.NoError(t, env, err)
		messages, err := router.Route([]source.Row{row}, nil)
		require.NoError(t, env, err)
		var got []string
		for _, h := range messages[0].Headers {
			got = append(got, h.Name+"="+string(h.Value))
		}
		expect.Equal(t, "headers with "+env, strings.Join(got, " "), want)
	}
}

// The records from before a second table have no source header, and must still count as their rows' own.
func TestSourceHeaderIsNoChangeOfSettings(t *testing.T) {
	t.Parallel()
	several := configtest.Load(t, "OUTBOXD_TABLES=outbox,bills")
	expect.Equal(t, "settings", settingsOf(several, usualTable), settingsOf(configtest.Load(t), usualTable))
}
