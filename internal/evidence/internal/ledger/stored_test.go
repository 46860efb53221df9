package ledger

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

func TestStoredSettings(t *testing.T) {
	t.Parallel()
	const note = `{\"cluster\":{\"id\":\"c\",\"brokers\":[\"kafka:9092\"]},\"usual\":{\"cluster\":\"c\",\"place\":\"p\",\"format\":\"f\",\"payload\":\"json\"},` +
		`\"tables\":{\"a\":{\"periods\":[{\"settings\":{\"place\":\"q\"},\"rows\":{\"partial\":true,\"max_id\":30}}]},\"c\":{\"settings\":{}}}}`
	const text = `{"tables":{"a":{"recorded":true,"exclusions":[{"kind":"settings","at":"0001-01-01T00:00:00Z","reason":"` + note + `","rows":{}}]},"b":{"recorded":true},"c":{}}}`
	l, err := Parse(text)
	require.NoError(t, "parse", err)
	expect.Equal(t, "settings of b", l.Tables["b"].Settings, Settings{Cluster: "c", Place: "p", Format: "f", Payload: "json"})
	expect.Equal(t, "settings of c", l.Tables["c"].Settings, Settings{})
	expect.Equal(t, "periods of a", len(l.Tables["a"].Periods), 1)
	expect.Equal(t, "exclusions of a", len(l.Tables["a"].Exclusions), 0)
	expect.Equal(t, "encoded again", l.EncodeFor(nil), text)
}

func TestTenantsShareTheirSettings(t *testing.T) {
	t.Parallel()
	var l Ledger
	for i := range 1000 {
		l.Start(database.TableStart{Table: fmt.Sprint("shop_", i, ".outbox")})
	}
	without := len(l.EncodeFor(nil))
	for _, table := range l.Tables {
		table.Settings = Settings{Cluster: "c", Place: "p", Format: "f"}
	}
	expect.Equal(t, "the settings take under 300 bytes", len(l.EncodeFor(nil))-without < 300, true)
}

func TestPeriodsGiveWayBeforeExclusions(t *testing.T) {
	t.Parallel()
	var l Ledger
	l.Skip("outbox", []byte("skipped"))
	table := l.Tables["outbox"]
	table.Settings = Settings{Place: "new"}
	var rows source.RowSet
	for i := range 1000 {
		rows.IDs.Add(fmt.Append(nil, "id", i))
	}
	table.EndPeriod(Period{Settings: Settings{Place: "old"}, Rows: rows})
	expect.Equal(t, "the ledger fits", len(l.shrinkAndEncode(1000)) <= 1000, true)
	expect.Equal(t, "the skip is still listed", table.Exclusions[0].Rows.IDs.Contains([]byte("skipped")), true)
}

func TestUnknownSettingsWithoutBoundsEndNoPeriod(t *testing.T) {
	t.Parallel()
	var table Table
	table.EndPeriod(Period{Rows: unknownRows()})
	expect.Equal(t, "periods without altered rows", len(table.Periods), 0)

	table.Altered.IDs.Add([]byte("7"))
	table.EndPeriod(Period{Rows: unknownRows()})
	expect.Equal(t, "periods with altered rows", len(table.Periods), 0)
}
