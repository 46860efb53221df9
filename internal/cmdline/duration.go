package cmdline

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

// ParseDuration is like time.ParseDuration, but also accepts a leading number of days, as in 7d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	const day = 24 * time.Hour
	digits, rest, ok := strings.Cut(text, "d")
	if !ok {
		return time.ParseDuration(text)
	}
	days, err := strconv.ParseUint(digits, 10, 16)
	var d time.Duration
	if err == nil && rest != "" {
		d, err = time.ParseDuration(rest)
	}
	if err != nil || d < 0 || d > math.MaxInt64-time.Duration(days)*day {
		return 0, errors.New("invalid duration")
	}
	return time.Duration(days)*day + d, nil
}
