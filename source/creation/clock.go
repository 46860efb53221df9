package creation

import (
	"cmp"
	"regexp"
	"slices"
	"time"
)

// The extremes of the offsets from UTC that are in use.
const (
	westmost = -12 * time.Hour
	eastmost = 14 * time.Hour
)

// ZoneMargin exceeds the difference between any two time zones, by an hour. A creation time without a zone is read as
// UTC, so it is compared with other times only within this margin. Two times that are further apart are in that order
// in every zone. Of closer ones, either may be the earlier.
const ZoneMargin = eastmost - westmost + time.Hour

// Clock converts between instants and the values of a creation time column. A value is the column's wall time read as
// UTC, as in database.Listed.Made and database.Candidate.Created: in a column that is written in +02:00, the instant
// 12:00Z has the value 14:00Z. The zero Clock is that of a column that holds instants.
//
// If a column's type has no time zone and none is configured, the zone has to be guessed; see Assume. The result of
// Instant is then good only for display. Whatever decides about a row must use Lower or Upper, which allow for every
// zone that is possible.
type Clock struct {
	zone *time.Location // the known or the most likely one; nil means UTC
	// possible has the zones that an assumed clock may be in. It is empty if the zone is known.
	possible []*time.Location
}

// Known returns the clock of a column that is known to be in zone.
func Known(zone *time.Location) Clock { return Clock{zone: zone} }

// Candidates returns the known or most likely zone, followed by all possible ones if it is assumed.
func (c Clock) Candidates() []*time.Location {
	return append([]*time.Location{cmp.Or(c.zone, time.UTC)}, c.possible...)
}

// FromCandidates is the inverse of Clock.Candidates.
func FromCandidates(zones []*time.Location) Clock { return Clock{zone: zones[0], possible: zones[1:]} }

// Instant returns when a row with that value was created, in the known or the most likely zone. Zero stays zero.
func (c Clock) Instant(value time.Time) time.Time {
	if c.zone == nil || c.zone == time.UTC || value.IsZero() {
		return value
	}
	// The offset depends on the instant that is sought. Near a change of daylight saving time, the offset at value may
	// be the wrong one, so it only serves to get close.
	estimate := value.Add(-offset(c.zone, value))
	return value.Add(-offset(c.zone, estimate))
}

// Lower returns the lowest value of a row that was created at t or later. A row with a lower value is certainly older.
func (c Clock) Lower(t time.Time) time.Time {
	return t.UTC().Add(slices.Min(c.offsets(t, t.Add(time.Hour)))) // clocks may be about to go back
}

// Upper returns a value above those of all rows that were created before t. A row with that value or a higher one was
// certainly created at t or later.
func (c Clock) Upper(t time.Time) time.Time {
	return t.UTC().Add(slices.Max(c.offsets(t, t.Add(-time.Hour)))) // clocks may just have gone back
}

// offsets returns the offset of each possible zone at both times.
func (c Clock) offsets(a, b time.Time) []time.Duration {
	if c.zone == nil {
		return []time.Duration{0}
	}
	offsets := []time.Duration{offset(c.zone, a), offset(c.zone, b)}
	for _, zone := range c.possible {
		offsets = append(offsets, offset(zone, a), offset(zone, b))
	}
	return offsets
}

// Evidence is what a database shows about a column without a time zone.
type Evidence struct {
	// Default is the SQL of the column's default, or "".
	Default string
	// Zones has the default zone of the server's sessions, followed by any others that sessions are known to get.
	Zones []*time.Location
	// Now is the server's time.
	Now time.Time
	// Newest is the latest value before Now plus Horizon, or zero if there is none or the rows were not read.
	Newest time.Time
}

// Horizon is how far ahead of UTC a time zone can put a value, with an hour to spare. A later value is a date in the
// future, and says nothing about the zone.
const Horizon = eastmost + time.Hour

var (
	utcDefault   = regexp.MustCompile(`(?i)'(etc/)?(utc|gmt)'|utc_timestamp`)
	clockDefault = regexp.MustCompile(`(?i)now\(|timestamp\(|current_timestamp|localtimestamp`)
)

// DefaultsToUTC reports whether the SQL of a column's default yields the time in UTC.
func DefaultsToUTC(sql string) bool { return utcDefault.MatchString(sql) }

// Assume returns the clock of a column whose zone is not configured. The most likely zone is the server's, unless the
// newest row would then be in the future. Other zones remain possible, because applications commonly write UTC or
// their own local time, whatever the server's zone.
func Assume(e Evidence) Clock {
	usual := append(slices.Clone(e.Zones), time.UTC)
	c := Clock{zone: usual[0], possible: usual}

	contradicted := false // the newest row fits none of the usual zones
	if !e.Newest.IsZero() {
		// No row is from the future. If it is 12:00 UTC and the newest value is 14:00, the zone is +02:00 or further
		// east. That least offset always stays possible: a newest value of 04:00 may be an eight-hour-old row in UTC,
		// but also a new row in -08:00.
		least := leastOffset(e.Newest.Sub(e.Now))
		firstFit := slices.IndexFunc(usual, func(zone *time.Location) bool { return offset(zone, e.Now) >= least })
		contradicted = firstFit < 0
		c.possible = append(c.possible, fixedZone(least))
		if contradicted {
			c.zone = fixedZone(least)
		} else {
			c.zone = usual[firstFit]
		}
	}

	// The rows set no eastern limit: 14:00 may also be an old row in +10:00. So every zone further east stays possible,
	// unless the column's default shows that the server's own clock writes the values.
	writtenByServer := !contradicted && clockDefault.MatchString(e.Default)
	if !writtenByServer {
		c.possible = append(c.possible, fixedZone(eastmost))
	}
	return c
}

// leastOffset returns the lowest offset of a zone in which a value that is this far ahead of UTC is not in the future.
func leastOffset(ahead time.Duration) time.Duration {
	const skew = 5 * time.Minute // of the application's clock
	ahead -= skew
	switch {
	case ahead > 0:
		const step = 15 * time.Minute // eastern offsets are multiples of it
		roundedUp := (ahead + step - 1).Truncate(step)
		return min(roundedUp, eastmost)
	case ahead > -time.Hour: // no zone is between -01:00 and UTC
		return 0
	}
	// Western offsets are multiples of half an hour. Truncate rounds toward zero, which is up for a negative duration.
	return max(ahead.Truncate(30*time.Minute), westmost)
}

// Zones returns the zone that a server calls name, given its offsets: the current one, and then any at other times of
// the year. A name that Go does not know, or understands differently, yields one fixed zone for each offset.
func Zones(name string, now time.Time, offsets ...time.Duration) []*time.Location {
	zone, err := time.LoadLocation(name)
	known := err == nil && name != "Local" // to Go, "Local" is the zone of this process
	if known && offset(zone, now) == offsets[0] {
		return []*time.Location{zone}
	}
	zones := make([]*time.Location, len(offsets))
	for i, o := range offsets {
		zones[i] = fixedZone(o)
	}
	return zones
}

// fixedZone returns a zone that is named after its offset, such as "+02:00".
func fixedZone(offset time.Duration) *time.Location {
	seconds := int(offset / time.Second)
	name := time.Unix(0, 0).In(time.FixedZone("", seconds)).Format("-07:00")
	return time.FixedZone(name, seconds)
}

func offset(zone *time.Location, at time.Time) time.Duration {
	_, seconds := at.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}
