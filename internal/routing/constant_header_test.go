package routing

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

func rowWithSource() source.Row {
	row := source.Row{Table: &source.Table{Schema: "public", Name: "outbox"}, Tx: &source.Tx{}}
	for _, name := range []string{"id", "aggregate_id", "payload", "source"} {
		row.Table.Columns = append(row.Table.Columns, source.Column{Name: name, Type: "text"})
		row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte("7")})
	}
	return row
}

func TestConstantHeaders(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"COLUMN_PLACEMENT=source:header=shop":                         "id=7 source=shop",
		"COLUMN_PLACEMENT=a:HEADER=http://x/?y=1,source:header:b":     "id=7 b=7 a=http://x/?y=1",
		"COLUMN_PLACEMENT=a:header=1%2C%202%25,b:header=":             "id=7 a=1, 2% b=",
		"COLUMN_PLACEMENT=a:header=x HEADER_FORMAT=connect-json":      `id="7" a="x"`,
		"COLUMN_PLACEMENT=a:header=x ON_MISSING_COLUMN=ignore":        "id=7 a=x",
		"COLUMN_PLACEMENT=source:header=shop TABLES=outbox,bills":     "id=7 source=shop",
		"TABLE_A_COLUMN_PLACEMENT=source:header=shop TABLES=a=outbox": "id=7 source=shop",
		"COLUMN_PLACEMENT=source:header:a=b":                          "id=7 a=b=7",
		"COLUMN_PLACEMENT=id:header=x":                                `two headers "id"`,
		"COLUMN_PLACEMENT=source:header=shop,source:header=shop":      `two headers "source"`,
	} {
		router, err := NewRouter(configtest.Load(t, strings.Fields(config.Prefix+strings.ReplaceAll(settings, " ", " "+config.Prefix))...))
		require.NoError(t, settings, err)
		messages, err := router.Route([]source.Row{rowWithSource()}, nil)
		if err != nil {
			expect.Contains(t, settings, err.Error(), want)
			continue
		}
		var headers []string
		for _, h := range messages[0].Headers {
			expect.Equal(t, settings+": "+h.Name+" is null", h.Value == nil, false)
			headers = append(headers, h.Name+"="+string(h.Value))
		}
		expect.Equal(t, settings, strings.Join(headers, " "), want)
	}
}

// The ledger would otherwise take the rows that were published before for those of other settings.
func TestConstantHeaderAndClientIDAreNoChangeOfRecordedSettings(t *testing.T) {
	t.Parallel()
	table := rowWithSource().Table
	before := settingsOf(configtest.Load(t), table)
	after := settingsOf(configtest.Load(t, "OUTBOXD_COLUMN_PLACEMENT=source:header=shop", "OUTBOXD_KAFKA_CLIENT_ID=orders"), table)
	expect.Equal(t, "settings", fmt.Sprint(after), fmt.Sprint(before))
}
