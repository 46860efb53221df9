package config

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // the container image has no zoneinfo files

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// A kind parses one type of value for a Variable. The argument field of its constructor selects where in the Config the
// value is stored:
//
//	boolean(func(c *Config) *bool { return &c.AutoSetup })
type kind struct {
	// expected describes the accepted values, in errors.
	expected string
	// set is called with a non-empty value.
	set func(c *Config, v string) error
}

var (
	errFormat     = errors.New("has an invalid format")
	errRange      = errors.New("is out of range")
	errNotInteger = errors.New("is not an integer")
)

func text(field func(*Config) *string) kind {
	return kind{"any text", func(c *Config, v string) error {
		*field(c) = v
		return nil
	}}
}

// describedText is text with a more specific description of the value.
func describedText(expected string, field func(*Config) *string) kind {
	return kind{expected, text(field).set}
}

// secretText accepts any text without storing it. The loader exposes the value as a Secret.
func secretText() kind { return text(func(*Config) *string { return new(string) }) }

func column(field func(*Config) *string) kind { return describedText("a column name", field) }

func pemFile(field func(*Config) *string) kind { return describedText("the path of a PEM file", field) }

// parsed stores what parse returns for the value.
func parsed[T any](expected string, field func(*Config) *T, parse func(string) (T, error)) kind {
	return kind{expected, func(c *Config, v string) (err error) {
		*field(c), err = parse(v)
		return err
	}}
}

// optionalColumn also accepts None, which lets a table clear a global setting.
func optionalColumn(field func(*Config) *string) kind {
	return kind{"a column name, or none", func(c *Config, v string) error {
		*field(c) = v
		if v == None {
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

var nameSeparators = strings.NewReplacer("-", "", "_", "")

// foldName returns a keyword in lower case, without padding, - and _.
func foldName(s string) string { return nameSeparators.Replace(strings.ToLower(strings.TrimSpace(s))) }

// keyword returns the element of words that equals s, ignoring case, padding, - and _. If none does, it returns s.
func keyword(s string, words ...string) string {
	if i := slices.IndexFunc(words, func(word string) bool { return foldName(word) == foldName(s) }); i >= 0 {
		return words[i]
	}
	return s
}

// choice accepts one of the given words. It ignores case, - and _, and stores the word as expected spells it.
func choice(field func(*Config) *string, expected []string) kind {
	return kind{strings.Join(expected, ", "), func(c *Config, v string) error {
		i := slices.IndexFunc(expected, func(word string) bool { return foldName(word) == foldName(v) })
		if i < 0 {
			return errors.New("is not a valid choice")
		}
		*field(c) = expected[i]
		return nil
	}}
}

func startSetting() kind {
	return kind{"auto, now, snapshot, resume, now:YYYY-MM-DD, snapshot:YYYY-MM-DD", func(c *Config, v string) error {
		setting, err := source.ParseStart(v)
		if err == nil {
			c.Start = string(setting)
		}
		return err
	}}
}

// withSynonyms returns a kind that also accepts each key of synonyms, and treats it as that key's value. The keys must
// be in the form that foldName returns.
func (k kind) withSynonyms(synonyms map[string]string) kind {
	return kind{k.expected, func(c *Config, v string) error { return k.set(c, cmp.Or(synonyms[foldName(v)], v)) }}
}

func boolean(field func(*Config) *bool) kind {
	return kind{"true, false", func(c *Config, v string) error {
		on, ok := parseBool(v)
		if !ok {
			return errors.New("is neither true nor false")
		}
		*field(c) = on
		return nil
	}}
}

func parseBool(s string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "true", "t", "yes", "y", "on", "1", "enabled":
		return true, true
	case "false", "f", "no", "n", "off", "0", "disabled":
		return false, true
	}
	return false, false
}

// duration accepts lowest or more.
func duration(field func(*Config) *time.Duration, lowest time.Duration) kind {
	expected := fmt.Sprintf("a duration such as 500ms or 1h30m, at least %s", shortDuration(lowest))
	return kind{expected, func(c *Config, v string) error {
		d, err := parseDurationAtLeast(v, lowest)
		if err != nil {
			return err
		}
		*field(c) = d
		return nil
	}}
}

// size accepts a number of bytes from lowest to limit.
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

// Values for integer's parameter special.
const (
	noSpecialValue = 1 // allows nothing more, because 1 is always within the range
	brokerDefault  = -1
)

// integer accepts 1 to limit, and also the number special, such as -1 for a broker's default. A variable that has no
// such number passes noSpecialValue.
func integer(field func(*Config) *int, limit, special int) kind {
	expected := fmt.Sprintf("an integer from 1 to %d", limit)
	if special < 1 {
		expected += fmt.Sprintf(", or %d", special)
	}
	return kind{expected, func(c *Config, v string) error {
		n, err := strconv.Atoi(strings.TrimSpace(v))
		if err != nil {
			return errNotInteger
		}
		if (n < 1 || n > limit) && n != special {
			return errRange
		}
		*field(c) = n
		return nil
	}}
}

// positiveUint32 accepts 1 to limit.
func positiveUint32(field func(*Config) *uint32, limit uint32) kind {
	return kind{fmt.Sprintf("an integer from 1 to %d", limit), func(c *Config, v string) error {
		n, err := strconv.ParseUint(strings.TrimSpace(v), 10, 64)
		switch {
		case errors.Is(err, strconv.ErrRange):
			return errRange
		case err != nil:
			return errNotInteger
		case n < 1 || n > uint64(limit):
			return errRange
		}
		*field(c) = uint32(n)
		return nil
	}}
}

var hostName = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_])?$`)

func parseHosts(s string) ([]string, error) {
	var hosts []string
	for h := range strings.SplitSeq(s, ",") {
		h = strings.TrimSpace(h)
		if !hostName.MatchString(h) {
			return nil, fmt.Errorf("has the invalid host name %q", h)
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

// timeZone accepts an IANA zone name or a fixed offset from UTC.
func timeZone(field func(*Config) **time.Location) kind {
	return kind{"UTC, an IANA name like Asia/Tokyo, or an offset like +09:00", func(c *Config, v string) error {
		v = strings.TrimSpace(v)
		if strings.EqualFold(v, "UTC") || v == "Z" {
			v = "UTC"
		}
		if at, err := time.Parse("-07:00", v); err == nil {
			_, offset := at.Zone()
			*field(c) = time.FixedZone(v, offset)
			return nil
		}
		zone, err := time.LoadLocation(v)
		// LoadLocation also accepts the empty name, and Local, which would differ between hosts.
		if err != nil || v == "" || v == "Local" {
			return errors.New("is not a known time zone")
		}
		*field(c) = zone
		return nil
	}}
}

// parseDurationAtLeast is cmdline.ParseDuration with a lower limit, and with errors that complete a sentence about a
// variable.
func parseDurationAtLeast(s string, lowest time.Duration) (time.Duration, error) {
	s = strings.TrimSpace(s)
	if _, err := strconv.ParseFloat(s, 64); err == nil && s != "0" {
		return 0, errors.New("is a number without a unit")
	}
	d, err := cmdline.ParseDuration(s)
	switch {
	case errors.Is(err, cmdline.ErrMonths):
		return 0, fmt.Errorf("is ambiguous: %w", err)
	case err != nil:
		return 0, errors.New("is not a duration")
	case d < lowest:
		return 0, errors.New("is too short")
	}
	return d, nil
}

var (
	sizeSyntax = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) ?([A-Za-z]*)$`)
	sizeUnits  = map[string]int64{
		"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9,
		"ki": 1 << 10, "kib": 1 << 10, "mi": 1 << 20, "mib": 1 << 20, "gi": 1 << 30, "gib": 1 << 30,
	}
)

// parseSize parses a byte count with an optional unit. A fraction of a byte is dropped.
func parseSize(s string) (int64, error) {
	m := sizeSyntax.FindStringSubmatch(strings.TrimSpace(s))
	if m == nil {
		return 0, errors.New("is not a size")
	}
	number, suffix := m[1], strings.ToLower(m[2])
	unit, known := sizeUnits[suffix]
	_, hasBinaryForm := sizeUnits[suffix+"i"] // as "m" has "mi"
	fractionOfBytes := unit == 1 && strings.Contains(number, ".")
	switch {
	case !known && hasBinaryForm: // 16M is decimal in Kubernetes, but binary in Docker and Java
		return 0, fmt.Errorf("is ambiguous: write %[1]s%[2]siB for powers of 1024 or %[1]s%[2]sB for powers of 1000", number, strings.ToUpper(suffix))
	case !known, fractionOfBytes:
		return 0, errors.New("is not a size")
	}

	// Exact arithmetic avoids both rounding errors and overflow.
	fraction, _ := new(big.Rat).SetString(number) // sizeSyntax matched
	total := new(big.Int).Mul(fraction.Num(), big.NewInt(unit))
	total.Quo(total, fraction.Denom())
	if !total.IsInt64() {
		return 0, errRange
	}
	return total.Int64(), nil
}

// shortSize formats n in the largest unit that divides it.
func shortSize(n int64) string {
	for _, suffix := range []string{"GiB", "MiB", "KiB"} {
		if unit := sizeUnits[strings.ToLower(suffix)]; n >= unit && n%unit == 0 {
			return strconv.FormatInt(n/unit, 10) + suffix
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
