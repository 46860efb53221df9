package routing

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
)

func TestTimestampWithoutZoneNeedsOneUnlessTheServerIsInUTC(t *testing.T) {
	t.Parallel()
	winter := time.Date(2027, time.January, 5, 0, 0, 0, 0, time.UTC)
	const at = "OUTBOXD_COLUMN_TIMESTAMP=at"
	for _, c := range []struct {
		name, env, column string
		server            []*time.Location // nil: it must not be asked
		want              string           // in the fix; "": no fault
	}{
		{"UTC", at, "timestamp", creation.Zones("Etc/UTC", winter, 0), ""},
		{"always at zero", at, "timestamp", creation.Zones("SYSTEM", winter, 0, 0, 0), ""},
		{"at zero in winter", at, "timestamp", creation.Zones("Europe/London", winter, 0), "ZONE=Europe/London."},
		{"without a name", at, "timestamp", creation.Zones("SYSTEM", winter, 0, time.Hour, time.Hour), "that zone's name"},
		{"a fixed offset", at, "timestamp", creation.Zones("SYSTEM", winter, 9*time.Hour, 9*time.Hour), "ZONE='+09:00'."},
		{"an alias", at + " OUTBOXD_TABLES=a=outbox", "timestamp", creation.Zones("Asia/Tokyo", winter, 9*time.Hour), "OUTBOXD_TABLE_A_COLUMN_TIMESTAMP_ZONE=Asia/Tokyo."},
		{"a configured zone", at + " OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC", "timestamp", nil, ""},
		{"a column with a zone", at, "timestamptz", nil, ""},
		{"the commit time", "", "timestamp", nil, ""},
	} {
		table := textTable("outbox id aggregate_id payload")
		table.Columns = append(table.Columns, source.Column{Name: "at", Type: c.column, Kind: source.Time})
		serverZones := func(context.Context) ([]*time.Location, error) {
			expect.Equal(t, c.name+": the server is asked", true, c.server != nil)
			return c.server, nil
		}
		f := fault.As(RequireZones(t.Context(), configtest.Load(t, strings.Fields(c.env)...), serverZones, table))
		if (f != nil) != (c.want != "") || (f != nil && !strings.Contains(f.Fix.String(), c.want)) {
			t.Errorf("%s: got %+v, want a fix with %q", c.name, f, c.want)
		}
	}
}
