package config

import (
	"testing"
	"time"
)

func TestTimeZone(t *testing.T) {
	set := timeZone(func(c *Config) **time.Location { return &c.TimestampZone }).set
	for value, want := range map[string]string{"UTC": "+00:00", "Asia/Tokyo": "+09:00", "-03:30": "-03:30", "Local": "", "Asia": "", "+9": ""} {
		var c Config
		got := ""
		if set(&c, value) == nil {
			got = time.Unix(0, 0).In(c.TimestampZone).Format("-07:00")
		}
		if got != want {
			t.Errorf("%s: offset %q, want %q", value, got, want)
		}
	}
}
