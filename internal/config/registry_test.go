package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRegistrySettings(t *testing.T) {
	t.Parallel()
	const url, user, password = registryURL + "=", registryPrefix + "USER=", registryPrefix + "PASSWORD="
	for _, tt := range []struct {
		env         []string
		want, shown string
	}{
		{[]string{url + "http://a:8081/"}, "[http://a:8081]  ", "http://a:8081/"},
		{[]string{url + "HTTPS://key:s%2Fe+c@a/apis/ccompat/v7, https://b"}, "[https://a/apis/ccompat/v7 https://b] key s/e+c", "https://***@a/apis/ccompat/v7,https://***@b"},
		{[]string{url + "https://a", user + "key", password + "s/e@c"}, "[https://a] key s/e@c", "https://a"},
		{[]string{url + "https://old:x@a", user + "key", password + "y"}, "[https://a] key y", "https://***@a"},
	} {
		c, _, err := Load(with(append(tt.env, "OUTBOXD_PAYLOAD_FORMAT=avro")...))
		if err != nil {
			t.Fatal(err)
		}
		var name, secret string
		if c.Registry.Credentials != nil {
			name, secret, _ = c.Registry.Credentials()
		}
		if got, shown := fmt.Sprintf("%v %s %s", c.Registry.URLs, name, secret), value(c, registryURL).Value; got != tt.want || shown != tt.shown {
			t.Errorf("%v: got %q shown as %q, want %q shown as %q", tt.env, got, shown, tt.want, tt.shown)
		}
	}
}

func TestRegistryURLFileIsReread(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "url")
	write := func(password string) {
		if err := os.WriteFile(path, []byte("https://key:"+password+"@a\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old")
	c, _, err := Load(with(registryURL + "_FILE=" + path))
	if err != nil {
		t.Fatal(err)
	}
	write("new")
	if _, got, err := c.Registry.Credentials(); got != "new" {
		t.Errorf("password %q, %v", got, err)
	}
}

func TestRejectsInvalidRegistrySettings(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"URL=registry:8081":                           "does not start with http://",
		"URL=ftp://key:hunter2@a":                     "is not an HTTP URL",
		"URL=key:hunter2@a:8081":                      "start it with http://",
		"URL=https://key:hunter2/x@a":                 "percent-encode",
		"URL=https://key:123/hunter2@a":               "percent-encode",
		"URL=https://key:123,hunter2@a":               "percent-encode",
		"URL=https://key:#hunter2@a":                  "percent-encode",
		"URL=https://a?password=hunter2":              "has a query",
		"URL=https://k:hunter2@a,https://k:other@b":   "different credentials",
		"URL=https://a PASSWORD=hunter2":              "USER is required",
		"URL=https://a TLS_KEY_FILE=key.pem":          "must be set together",
		"URL=http://key:hunter2@a TLS_CA_FILE=ca.pem": "uses http://",
		"URL=https://a USER=key:hunter2":              "has a colon",
		"USER=key":                                    "URL is required",
	} {
		env := with("OUTBOXD_TABLES=o=outbox", "OUTBOXD_TABLE_O_PAYLOAD_FORMAT=json-schema")
		for s := range strings.FieldsSeq(settings) {
			env = append(env, registryPrefix+s)
		}
		c, _, err := Load(env)
		if got := fmt.Sprint(err, c.Values()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %v, want %q and no password", settings, err, want)
		}
	}
}
