package config

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/cmdline"
)

// A kind parses one type of value. expected describes the accepted values. set is
// called with a non-empty value; its error completes a sentence that starts with
// the variable's name, and never includes a secret.
type kind struct {
	expected string
	set      func(c *Config, v string) error
}

var (
	errFormat     = errors.New("has an invalid format")
	errRange      = errors.New("is out of range")
	errNotInteger = errors.New("is not an integer")
)

func text(field func(*Config) *string) kind {
	return kind{"any text", func(c *Config, v string) error { *field(c) = v; return nil }}
}

// describedText is text with a more specific description of the value.
func describedText(expected string, field func(*Config) *string) kind {
	return kind{expected, text(field).set}
}

// secretText accepts any text without storing it. The loader exposes the value as a Secret.
func secretText() kind { return text(func(*Config) *string { return new(string) }) }

func column(field func(*Config) *string) kind { return describedText("a column name", field) }

// optionalColumn also accepts None, which lets a table clear a global setting.
func optionalColumn(field func(*Config) *string) kind {
	return kind{"a column name, or none", func(c *Config, v string) error {
		if *field(c) = v; v == None {
			*field(c) = ""
		}
		return nil
	}}
}

// checked accepts the text for which valid returns true.
func checked(expected string, field func(*Config) *string, valid func(string) bool) kind {
	return kind{expected, func(c *Config, v string) error {
		if !valid(v) {
			return errFormat
		}
		*field(c) = v
		return nil
	}}
}

// choice accepts one of the given words.
func choice(field func(*Config) *string, expected []string) kind {
	return kind{strings.Join(expected, ", "), func(c *Config, v string) error {
		if !slices.Contains(expected, v) {
			return errors.New("is not a valid choice")
		}
		*field(c) = v
		return nil
	}}
}

// fixedChoice is a choice whose value is validated but not stored.
func fixedChoice(expected []string) kind {
	return choice(func(*Config) *string { return new(string) }, expected)
}

func boolean(field func(*Config) *bool) kind {
	return kind{"true, false", func(c *Config, v string) error {
		if v != "true" && v != "false" {
			return errors.New("is neither true nor false")
		}
		*field(c) = v == "true"
		return nil
	}}
}

func duration(field func(*Config) *time.Duration, lowest time.Duration) kind {
	expected := fmt.Sprintf("a duration such as 500ms or 1h30m, at least %s", shortDuration(lowest))
	return kind{expected, func(c *Config, v string) error {
		d, err := parseDuration(v)
		if err != nil {
			return err
		}
		if d < lowest {
			return errors.New("is too short")
		}
		*field(c) = d
		return nil
	}}
}

func size[T int | int64](field func(*Config) *T, lowest, limit int64) kind {
	expected := fmt.Sprintf("a size from %s to %s", shortSize(lowest), shortSize(limit))
	return kind{expected, func(c *Config, v string) error {
		n, err := parseSize(v)
		if err != nil {
			return err
		}
		if n < lowest || n > limit {
			return errRange
		}
		*field(c) = T(n)
		return nil
	}}
}

// integer accepts 1 to most, and the sentinel unset.
func integer(field func(*Config) *int, limit, unset int) kind {
	expected := fmt.Sprintf("an integer from 1 to %d", limit)
	if unset < 1 {
		expected += fmt.Sprintf(", or %d", unset)
	}
	return kind{expected, func(c *Config, v string) error {
		n, err := strconv.Atoi(v)
		if err != nil {
			return errNotInteger
		}
		if (n < 1 || n > limit) && n != unset {
			return errRange
		}
		*field(c) = n
		return nil
	}}
}

// positiveUint32 accepts 1 to most.
func positiveUint32(field func(*Config) *uint32, limit uint32) kind {
	return kind{fmt.Sprintf("an integer from 1 to %d", limit), func(c *Config, v string) error {
		n, err := strconv.ParseUint(v, 10, 64)
		switch {
		case err != nil && !errors.Is(err, strconv.ErrRange):
			return errNotInteger
		case err != nil || n < 1 || n > uint64(limit):
			return errRange
		}
		*field(c) = uint32(n)
		return nil
	}}
}

func parseDuration(s string) (time.Duration, error) {
	if _, err := strconv.ParseFloat(s, 64); err == nil && s != "0" {
		return 0, errors.New("is a number without a unit")
	}
	d, err := cmdline.ParseDuration(s)
	if err != nil {
		return 0, errors.New("is not a duration")
	}
	return d, nil
}

var sizeUnits = []struct {
	suffix string
	bytes  int64
}{
	{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"GB", 1e9}, {"MB", 1e6}, {"KB", 1e3}, {"B", 1}, {"", 1},
}

// parseSize parses a byte count with an optional unit.
func parseSize(s string) (int64, error) {
	for _, u := range sizeUnits {
		digits, ok := strings.CutSuffix(s, u.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 63)
		switch {
		case errors.Is(err, strconv.ErrRange) || err == nil && n > uint64(math.MaxInt64/u.bytes):
			return 0, errRange
		case err != nil:
			return 0, errors.New("is not a size")
		}
		return int64(n) * u.bytes, nil
	}
	return 0, errors.New("is not a size")
}

func shortSize(n int64) string {
	for _, u := range sizeUnits[:3] {
		if n >= u.bytes && n%u.bytes == 0 {
			return strconv.FormatInt(n/u.bytes, 10) + u.suffix
		}
	}
	return strconv.FormatInt(n, 10) + "B"
}

func shortDuration(d time.Duration) string {
	if d == 0 {
		return "0"
	}
	return d.String()
}

// parseBrokers parses a broker list. The port defaults to 9092.
func parseBrokers(s string) ([]string, error) {
	var brokers []string
	for b := range strings.SplitSeq(s, ",") {
		b = strings.TrimSpace(b)
		if strings.Contains(b, "://") {
			return nil, errors.New("must not include a listener name or scheme")
		}
		host, port, err := splitHostPort(b)
		if err != nil {
			return nil, err
		}
		if port == "" {
			port = "9092"
		}
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		if b = host + ":" + port; !slices.Contains(brokers, b) {
			brokers = append(brokers, b)
		}
	}
	return brokers, nil
}

var hostName = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_])?$`)

func parseHosts(s string) ([]string, error) {
	var hosts []string
	for h := range strings.SplitSeq(s, ",") {
		if h = strings.TrimSpace(h); !hostName.MatchString(h) {
			return nil, fmt.Errorf("has the invalid host name %q", h)
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}
