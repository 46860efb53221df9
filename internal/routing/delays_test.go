package routing

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

// delayedRow returns a row with the given columns and values, of which "" is NULL.
func delayedRow(committed time.Time, columns string, values ...string) *source.Row {
	row := &source.Row{Table: &source.Table{Schema: "public", Name: "outbox"}, Tx: &source.Tx{CommitAt: committed}}
	for i, name := range strings.Fields(columns) {
		row.Table.Columns = append(row.Table.Columns, source.Column{Name: name})
		value := source.Value{State: source.Null}
		if values[i] != "" {
			value = source.Value{State: source.Present, Data: []byte(values[i])}
		}
		row.Values = append(row.Values, value)
	}
	return row
}

func TestDelayedMessagesAreRejectedUntilTheyAreDue(t *testing.T) {
	t.Parallel()
	now := time.Now()
	hours := func(n int) time.Time { return now.Add(time.Duration(n) * time.Hour).UTC() }
	at := func(n int) string { return hours(n).Format(time.DateTime) }
	const symfony, massTransit, capColumns = "created_at available_at", "SentTime EnqueueTime", "Added Content"
	until := func(n int) string { return `{"_watermill_delayed_until":"` + hours(n).Format(time.RFC3339) + `"}` }
	const threeDays = `{"Headers":{"cap-delaytime":"3.00:00:00.5000000"},"Value":1}`

	for _, c := range []struct {
		what, preset      string
		row               *source.Row
		fromTable, notDue bool
	}{
		{"no delay, east of UTC", "symfony", delayedRow(now, symfony, at(9), at(9)), false, false},
		{"a delay, west of UTC", "symfony", delayedRow(now, symfony, at(-8), at(-7)), false, true},
		{"a delay that has passed, east of UTC", "symfony", delayedRow(hours(-2), symfony, at(7), at(8)), false, false},
		{"an old row of a snapshot", "symfony", delayedRow(now, symfony, at(-80), at(-8)), true, false},
		{"a new row of a snapshot", "symfony", delayedRow(now, symfony, at(-8), at(64)), true, true},
		{"no preset", "none", delayedRow(now, symfony, at(0), at(72)), false, false},
		{"no such column", "symfony", delayedRow(now, "created_at", at(0)), false, false},
		{"no EnqueueTime", "masstransit", delayedRow(now, massTransit, at(0)+"+00", ""), false, false},
		{"an EnqueueTime", "masstransit", delayedRow(now, massTransit, at(0)+".5+00", at(1)+".25+00"), false, true},
		{"a delay header", "cap", delayedRow(hours(-71), capColumns, at(-71), threeDays), false, true},
		{"one that has passed", "cap", delayedRow(hours(-73), capColumns, at(-73), threeDays), false, false},
		{"one in an old row of a snapshot", "cap", delayedRow(now, capColumns, at(-73), threeDays), true, false},
		{"its name in the value", "cap", delayedRow(now, capColumns, at(0), `{"Headers":{},"Value":{"cap-delaytime":"01:00:00"}}`), false, false},
		{"a time in the metadata", "watermill", delayedRow(now, "metadata", until(1)), false, true},
		{"one that has passed", "watermill-forwarder", delayedRow(now, "metadata", until(-1)), false, false},
	} {
		delays := NewDelays(configtest.Load(t, "OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop", "OUTBOXD_PRESET="+c.preset))
		expect.Equal(t, c.preset+", "+c.what+": rejected", delays.Refusal(c.row, c.fromTable) != nil, c.notDue)
	}
}

func TestMessagesWithoutADelayDoNotAllocate(t *testing.T) {
	for name, row := range map[string]*source.Row{
		"symfony": delayedRow(time.Now(), "created_at available_at", "2026-01-02 03:04:05", "2026-01-02 03:04:05"),
		"cap":     delayedRow(time.Now(), "Added Content", "2026-01-02 03:04:05", `{"Headers":{},"Value":1}`),
	} {
		delays := NewDelays(configtest.Load(t, "OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop", "OUTBOXD_PRESET="+name))
		expect.Equal(t, name+": allocations", testing.AllocsPerRun(10, func() { _ = delays.Refusal(row, false) }), 0)
	}
}
