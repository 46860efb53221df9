package cmdline

import (
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

// ErrMonths is the error for a duration in M, which means minutes to some programs and months to others.
var ErrMonths = errors.New("the unit M can mean minutes or months: write m for minutes, or a number of days such as 30d")

var (
	errDuration = errors.New("invalid duration")

	// durationTerm matches a number and its unit at the start of a text, such as "1.5h" or "30 seconds".
	durationTerm = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) ?([A-Za-zµ]+) ?`)
	// isoDuration matches ISO 8601 in lower case, such as p1dt12h. Its groups are the weeks, the days and the time.
	isoDuration = regexp.MustCompile(`^p([0-9.]+w)?([0-9.]+d)?(?:t((?:[0-9.]+[hms])+))?$`)

	durationUnits = []struct {
		names string
		unit  time.Duration
	}{
		{"w week weeks", 7 * 24 * time.Hour},
		{"d day days", 24 * time.Hour},
		{"h hr hrs hour hours", time.Hour},
		{"m min mins minute minutes", time.Minute},
		{"s sec secs second seconds", time.Second},
		{"ms msec millis millisecond milliseconds", time.Millisecond},
		{"us µs", time.Microsecond},
		{"ns", time.Nanosecond},
	}
)

// ParseDuration is like time.ParseDuration, but also accepts days and weeks (1d12h), units that are capitalized or
// spelled out (30 seconds), and ISO 8601 (PT30S).
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if m := isoDuration.FindStringSubmatch(strings.ToLower(text)); m != nil {
		text = m[1] + m[2] + m[3] // p1dt12h becomes 1d12h
	}

	var total time.Duration
	for {
		m := durationTerm.FindStringSubmatch(text)
		if m == nil {
			return 0, errDuration
		}
		d, err := parseTerm(m[1], m[2])
		if err != nil {
			return 0, err
		}
		if d > math.MaxInt64-total {
			return 0, errDuration
		}
		total += d
		text = text[len(m[0]):]
		if text == "" {
			return total, nil
		}
	}
}

func parseTerm(number, unit string) (time.Duration, error) {
	if unit == "M" {
		return 0, ErrMonths
	}
	length, ok := unitLength(unit)
	if !ok {
		return 0, errDuration
	}

	// time.ParseDuration computes fractions exactly, but knows no days or weeks. So a number of minutes or longer units
	// is parsed as seconds and then scaled: 1.5d is 1.5s times 86,400.
	base := min(length, time.Second)
	symbol := base.String()[1:] // "1ms" without the 1
	d, err := time.ParseDuration(number + symbol)
	factor := int64(length / base)
	if err != nil || int64(d) > math.MaxInt64/factor {
		return 0, errDuration
	}
	return time.Duration(int64(d) * factor), nil
}

func unitLength(name string) (time.Duration, bool) {
	for _, u := range durationUnits {
		if slices.Contains(strings.Fields(u.names), strings.ToLower(name)) {
			return u.unit, true
		}
	}
	return 0, false
}
