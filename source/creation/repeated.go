package creation

import (
	"slices"
	"sync"
	"time"
)

// Repetition says whether two values lie in an hour that a clock passes twice, because summer time ends. If so, they do
// not show which row is older: 02:50 in summer time precedes 02:10 in winter time.
type Repetition int

// The repetitions.
const (
	NotRepeated Repetition = iota
	// MaybeRepeated means that the clock is only assumed, and that the hour is repeated in a zone that the application
	// may use instead.
	MaybeRepeated
	Repeated
)

// Repeats returns the Repetition of two values.
func (c Clock) Repeats(a, b time.Time) Repetition {
	if c.zone == nil || a.IsZero() || a.Sub(b).Abs() >= time.Hour {
		return NotRepeated
	}
	zones := c.Candidates()
	for _, zone := range zones {
		if h, ok := nextRepeatedHour(zone, a.Add(-2*eastmost)); ok && h.contains(a, b) {
			return Repeated
		}
	}
	if len(c.possible) == 0 {
		return NotRepeated
	}

	// A server may show only the offsets of its zone, and not when they change; see Zones.
	isCandidate := func(o time.Duration) bool {
		return slices.ContainsFunc(zones, func(zone *time.Location) bool { return offset(zone, a) == o })
	}
	likely := offset(c.zone, a)
	found := NotRepeated
	for _, h := range repeatedHoursOf(a.Year()) {
		switch {
		case !h.contains(a, b):
		case (likely == h.summer || likely == h.winter) && isCandidate(h.summer) && isCandidate(h.winter):
			return Repeated
		case likely == 0: // a server in UTC says little about the application's zone
			found = MaybeRepeated
		}
	}
	return found
}

// Value reverses Instant.
func (c Clock) Value(instant time.Time) time.Time {
	if c.zone == nil {
		return instant
	}
	return instant.Add(offset(c.zone, instant))
}

// RepeatedHour returns the bounds of an hour that has both values, and that is repeated in some zone.
func RepeatedHour(a, b time.Time) (from, until time.Time, ok bool) {
	for _, h := range repeatedHoursOf(a.Year()) {
		if h.contains(a, b) {
			return h.from, h.until, true
		}
	}
	return time.Time{}, time.Time{}, false
}

// repeatedHour has the values that a zone's clocks show twice, and the zone's offsets at those times.
type repeatedHour struct {
	from, until    time.Time
	summer, winter time.Duration
}

func (h repeatedHour) contains(a, b time.Time) bool {
	return !a.Before(h.from) && a.Before(h.until) && !b.Before(h.from) && b.Before(h.until)
}

// nextRepeatedHour returns the first one within a year of an instant.
func nextRepeatedHour(zone *time.Location, after time.Time) (_ repeatedHour, ok bool) {
	for at := after; at.Before(after.AddDate(1, 0, 0)); {
		_, change := at.In(zone).ZoneBounds()
		if !change.After(at) {
			break
		}
		change = change.UTC()
		if summer, winter := offset(zone, at), offset(zone, change); summer > winter {
			return repeatedHour{from: change.Add(winter), until: change.Add(summer), summer: summer, winter: winter}, true
		}
		at = change
	}
	return repeatedHour{}, false
}

// summerTimeZones has a zone for each offset and date at which summer time ends.
var summerTimeZones = []string{
	"Europe/London", "Europe/Berlin", "Europe/Helsinki", "Europe/Chisinau", "Atlantic/Azores", "America/Nuuk",
	"America/St_Johns", "America/Halifax", "America/New_York", "America/Chicago", "America/Denver", "America/Los_Angeles",
	"America/Anchorage", "America/Havana", "America/Santiago", "Africa/Cairo", "Africa/Casablanca", "Asia/Beirut",
	"Asia/Jerusalem", "Australia/Adelaide", "Australia/Sydney", "Pacific/Auckland",
}

var repeatedHours sync.Map // by year

// repeatedHoursOf returns the hours that summerTimeZones repeat in a year.
func repeatedHoursOf(year int) (hours []repeatedHour) {
	if known, ok := repeatedHours.Load(year); ok {
		return known.([]repeatedHour)
	}
	for _, name := range summerTimeZones {
		zone, err := time.LoadLocation(name)
		if err != nil { // package config embeds the zones, so only a test can lack them
			continue
		}
		if h, ok := nextRepeatedHour(zone, time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC)); ok {
			hours = append(hours, h)
		}
	}
	repeatedHours.Store(year, hours)
	return hours
}
