package creation

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

func TestRepeatedHour(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, "load the zone", err)
	summer := time.Date(time.Now().Year(), time.July, 1, 0, 0, 0, 0, berlin)
	_, change := summer.ZoneBounds()
	hour := change.UTC().Add(time.Hour) // 02:00
	onServer := func(zones ...*time.Location) Clock {
		return Assume(Evidence{Default: "now()", Zones: zones, Now: change})
	}
	for name, c := range map[string]struct {
		clock Clock
		want  Repetition
	}{
		"instants":                       {Clock{}, NotRepeated},
		"configured as UTC":              {Known(time.UTC), NotRepeated},
		"configured":                     {Known(berlin), Repeated},
		"the server's zone":              {onServer(berlin), Repeated},
		"only the server's offsets":      {onServer(Zones("SYSTEM", change, time.Hour, 2*time.Hour)...), Repeated},
		"a server in UTC":                {onServer(time.UTC), MaybeRepeated},
		"a server without a summer time": {onServer(fixedZone(9 * time.Hour)), NotRepeated},
	} {
		first, second := hour.Add(50*time.Minute), hour.Add(10*time.Minute)
		expect.Equal(t, name, c.clock.Repeats(first, second), c.want)
		expect.Equal(t, name+", the hour before", c.clock.Repeats(hour.Add(-time.Minute), second), NotRepeated)
		expect.Equal(t, name+", the hour after", c.clock.Repeats(first, hour.Add(time.Hour)), NotRepeated)
		expect.Equal(t, name+", a day later", c.clock.Repeats(first.AddDate(0, 0, 1), second.AddDate(0, 0, 1)), NotRepeated)
		expect.Equal(t, name+", the value of its instant", c.clock.Value(c.clock.Instant(second)), second)
	}
}
