package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source/login"
)

func passwordOf(l Login) (string, error) {
	c, _, err := l.ReadCredentials()
	return c.Password, err
}

func TestRereadsCredentialsInURLFile(t *testing.T) {
	for _, tt := range []struct {
		name, text, extra string
		want              login.Credentials
		ignored           bool
		err               string
	}{
		{name: "user and password", text: "postgres://v%40ult:p%2F2@h/shop?sslmode=require", want: login.Credentials{User: "v@ult", Password: "p/2"}},
		{name: "parameters", text: "postgres://h/shop?sslmode=require&user=b&password=2", want: login.Credentials{User: "b", Password: "2"}},
		{name: "keywords", text: "host=h dbname=shop user=b password=2 sslmode=require", want: login.Credentials{User: "b", Password: "2"}},
		{name: "own user", text: "postgres://b:2@h/shop?sslmode=require", extra: "OUTBOXD_SOURCE_USER=c", want: login.Credentials{User: "c", Password: "2"}},
		{name: "another host", text: "postgres://b:2@other/shop?sslmode=require", want: login.Credentials{User: "b", Password: "2"}, ignored: true},
		{name: "cut before the parameters", text: "postgres://b:2@h/shop", want: login.Credentials{User: "b", Password: "2"}, ignored: true},
		{name: "cut in the password", text: "postgres://b:hunter", err: "OUTBOXD_SOURCE_URL_FILE "},
		{name: "empty", err: "is empty"},
		{name: "another database", text: "postgres://b:hunter@h/billing", err: `now names the postgres database "billing"`},
		{name: "another kind", text: "mysql://b:hunter@h/shop", err: `now names the mysql database "shop"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "url")
			writeFile(t, file, "postgres://a:1@h/shop?sslmode=require")
			c, _, err := Load([]string{minimalEnv[1], "OUTBOXD_SOURCE_URL_FILE=" + file, tt.extra})
			if err != nil {
				t.Fatal(err)
			}
			writeFile(t, file, tt.text)
			got, ignored, err := c.Source.ReadCredentials()
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) || strings.Contains(err.Error(), "hunter") {
					t.Errorf("error %v, want %q and no password", err, tt.err)
				}
			} else if err != nil || got != tt.want || (ignored != "") != tt.ignored {
				t.Errorf("got %v, ignored %q, error %v", got, ignored, err)
			}
		})
	}
}

func TestRereadsRegistryUser(t *testing.T) {
	for variable, texts := range map[string][2]string{
		"OUTBOXD_SCHEMA_REGISTRY_URL_FILE":  {"https://old:1@r", "https://new:2@r"},
		"OUTBOXD_SCHEMA_REGISTRY_USER_FILE": {"old", "new"},
	} {
		file := filepath.Join(t.TempDir(), "secret")
		env := with("OUTBOXD_PAYLOAD_FORMAT=avro", variable+"="+file)
		if strings.Contains(variable, "USER") {
			env = append(env, "OUTBOXD_SCHEMA_REGISTRY_URL=https://r", "OUTBOXD_SCHEMA_REGISTRY_PASSWORD=2")
		}
		writeFile(t, file, texts[0])
		c, _, err := Load(env)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, file, texts[1])
		if user, password, err := c.Registry.Credentials(); user != "new" || password != "2" || err != nil {
			t.Errorf("%s: %q, %q, %v", variable, user, password, err)
		}
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
