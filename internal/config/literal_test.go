package config

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestSpellingsMeanTheSame(t *testing.T) {
	t.Parallel()
	for typed, canonical := range map[string]string{
		"KAFKA_CREATE_TOPICS=TRUE": "true", "KAFKA_CREATE_TOPICS=1": "true", "AUTO_SETUP=No": "false", "AUTO_SETUP=off ": "false", "KAFKA_TLS=yes": "on",
		"LOG_LEVEL=WARNING": "warn", "LOG_LEVEL=Trace": "debug", "LOG_FORMAT=text": "console", "DELIVERY=EXACTLY_ONCE": "exactly-once",
		"START_TIMEOUT=7d": "168h", "BUFFER_BYTES=16Mi": "16777216", "BUFFER_EVENTS= 7": "7", "HTTP_ADDR=OFF": "off", "CHECKPOINT=FILE:A": "file:A",
		"COLUMN_TIMESTAMP_ZONE=utc":                            "UTC",
		"KAFKA_BROKERS=PLAINTEXT://a:1, PLAINTEXT_HOST://b:2,": "a:1,b:2", "KAFKA_BROKERS=a:1 b:2;[::1]:3": "a:1,b:2,[::1]:3",
	} {
		name, _, _ := strings.Cut(typed, "=")
		got, _, err := Load(with(Prefix + typed))
		want, _, _ := Load(with(Prefix + name + "=" + canonical))
		got.values, got.Source.ReadCredentials, want.values, want.Source.ReadCredentials = nil, nil, nil, nil
		got.Remembered, want.Remembered = nil, nil
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s does not mean %s: %v", typed, canonical, err)
		}
	}
	if _, _, err := Load(with("OUTBOXD_STRICT_ENV=YES", "OUTBOXD_OTHER=1")); err == nil {
		t.Error("OUTBOXD_STRICT_ENV=YES is not strict")
	}
}

func TestListenerPrefixNeverWeakensSecurity(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"BROKERS=SSL://a:1": "TLS", "BROKERS=kafka+ssl://a:1 TLS_CA_FILE=/ca": "TLS", "BOOTSTRAP_SERVERS=ssl://a:1,b:2": "TLS",
		"BROKERS=PLAINTEXT://a:1 TLS=on": "TLS", "BROKERS=INTERNAL://a:1": "plain", "BROKERS=INSECURE://a:1": "plain",
		"BROKERS=SASL_SSL://a:1 SASL_MECHANISM=plain SASL_USERNAME=u SASL_PASSWORD=hunter2":       "TLS",
		"BROKERS=SASL_PLAINTEXT://a:1 SASL_MECHANISM=plain SASL_USERNAME=u SASL_PASSWORD=hunter2": "would send a secret unencrypted",
		"BROKERS=SASL_SSL://a:1":            "MECHANISM is required by the SASL_SSL:// listener",
		"BROKERS=SSL://a:1 TLS=off":         "is off, but OUTBOXD_KAFKA_BROKERS names a SSL:// listener",
		"BROKERS=SSL://a:1,PLAINTEXT://b:2": "mixes SSL:// and PLAINTEXT://",
		"BROKERS=kafka://u:hunter2@a:1":     "must not contain credentials",
		"BOOTSTRAP_SERVERS=u:hunter2@a:1":   "must not contain credentials",
	} {
		env := minimalEnv[:1:1]
		for s := range strings.FieldsSeq(settings) {
			env = append(env, "OUTBOXD_KAFKA_"+s)
		}
		c, _, err := Load(env)
		got := map[bool]string{true: "TLS", false: "plain"}[c.Kafka.Security.TLS]
		if err == nil && got != want || err != nil && (len(want) < 6 || !strings.Contains(err.Error(), want)) || strings.Contains(fmt.Sprint(err, c.Values()), "hunter2") {
			t.Errorf("%s: %s, %v; want %s", settings, got, err, want)
		}
	}
}

func TestWarnsOfShellSyntaxInValues(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		"SOURCE_USER=${KILN_USER}": "expands nothing", "SOURCE_USER=$(KILN_USER)": "expands nothing", "SOURCE_PASSWORD=$DB_PASSWORD": "expands nothing",
		"SOURCE_URL=postgres://u:$PASSWORD@h/d": "expands nothing", `SOURCE_USER="relay"`: "enclosed in quotes", "SOURCE_USER=relay # reads only": "not a comment",
		"SOURCE_PASSWORD=a-$BC #d": "", "TOPIC_ROUTE_REPLACEMENT=a.${routedByValue}": "", `TABLES="Outbox"`: "", "SNAPSHOT_WHERE=payload #>> '{a}' = 'b'": "",
		"COLUMN_AGGREGATE_ID=payload:$.ID": "",
	} {
		_, warnings, err := Load(with(Prefix + setting))
		if err != nil || (len(warnings) == 1) != (want != "") || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("%s: %v, %v", setting, warnings, err)
		}
	}
}

func TestReadEnvFileReportsCommentsByLine(t *testing.T) {
	t.Parallel()
	const text = "OUTBOXD_A='x # y'\r\nOUTBOXD_B=hunter2 # z\r\nOUTBOXD_C=\"x\" # z\r\nOUTBOXD_D=#x\r\n"
	utf16 := []byte{0xff, 0xfe}
	for _, b := range []byte(text) {
		utf16 = append(utf16, b, 0)
	}
	for _, content := range [][]byte{[]byte(text), utf16, []byte(strings.ReplaceAll(text, "\n", ""))} {
		path := filepath.Join(t.TempDir(), "env")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		vars, warnings, err := ReadEnvFile(path)
		if want := []string{"OUTBOXD_A=x # y", "OUTBOXD_B=hunter2 # z", "OUTBOXD_C=x", "OUTBOXD_D=#x"}; err != nil || !slices.Equal(vars, want) {
			t.Errorf("%q, %v", vars, err)
		}
		if len(warnings) != 1 || !strings.Contains(warnings[0].Text, "line 2") || strings.Contains(warnings[0].Text, "hunter2") {
			t.Errorf("warnings %v", warnings)
		}
	}
}

func TestRefusesSQLThatIsOnlyAString(t *testing.T) {
	t.Parallel()
	const mysql, postgres = "OUTBOXD_SOURCE_URL=mysql://u@h/d", "OUTBOXD_SOURCE_URL=postgres://u@h/d"
	for _, c := range []struct {
		source, value string
		refused       bool
	}{
		{mysql, `'published_at IS NULL'`, true},
		{mysql, `"status <> 'sent'"`, true},
		{mysql, `'status <> ''sent'''`, true},
		{mysql, `'status <> \'sent\''`, true},
		{mysql, `"Sent"`, true},
		{mysql, `"created_at", "id"`, true},
		{postgres, `'created_at, id'`, true},
		{postgres, `'created_at', 'id'`, true},
		{postgres, `"Sent"`, false},
		{postgres, `"CreatedAt", "Id"`, false},
		{mysql, "`Sent`", false},
		{mysql, `published_at IS NULL`, false},
		{mysql, `'new' = status OR status = 'failed'`, false},
		{mysql, `"new" = status OR status = "failed"`, false},
	} {
		for _, name := range []string{"OUTBOXD_SNAPSHOT_WHERE", "OUTBOXD_SNAPSHOT_ORDER_BY"} {
			env := with(c.source, name+"="+c.value)
			_, warnings, err := Load(env)
			if (err != nil) != c.refused || len(warnings) > 0 || c.refused && !strings.Contains(err.Error(), name) {
				t.Errorf("%s %s=%s: %v, %v; want refused: %t", c.source, name, c.value, warnings, err, c.refused)
			}
			if _, warnings, err := LoadLenient(env); err != nil || (len(warnings) > 0) != c.refused {
				t.Errorf("%s %s=%s, lenient: %v, %v", c.source, name, c.value, warnings, err)
			}
			if _, _, _, err := LoadDevelopment(env); err != nil {
				t.Errorf("%s %s=%s, for dev: %v", c.source, name, c.value, err)
			}
		}
	}
}

func TestRemovesKeptQuotesOnlyWhereNoValueHasThem(t *testing.T) {
	t.Parallel()
	sasl := []string{"OUTBOXD_TABLES=a=outbox", "OUTBOXD_KAFKA_TLS=on", "OUTBOXD_KAFKA_SASL_MECHANISM=PLAIN", "OUTBOXD_KAFKA_SASL_USERNAME=u", "OUTBOXD_KAFKA_SASL_PASSWORD=p"}
	for setting, want := range map[string]string{
		`TOPIC_ROUTE_REGEX='\w+'`: `\w+`, `TOPIC_ROUTE_REGEX="it's"`: "it's", "TABLE_A_TOPIC_ROUTE_REPLACEMENT='$1.events'": "$1.events",
		`TABLES='a="Outbox"'`: `a="Outbox"`, `TABLES="Outbox"`: `"Outbox"`,
		"KAFKA_SASL_USERNAME='$ConnectionString'": "$ConnectionString",
		"TOPIC_ROUTE_REGEX='a'|'b'":               "'a'|'b'", "KAFKA_SASL_USERNAME='relay'": "'relay'", "SOURCE_USER='$ConnectionString'": "'$ConnectionString'",
	} {
		name, _, _ := strings.Cut(Prefix+setting, "=")
		c, _, err := Load(with(append(slices.Clone(sasl), Prefix+setting)...))
		if i := slices.IndexFunc(c.Values(), func(v Value) bool { return v.Name == name }); err != nil || c.Values()[i].Value != want {
			t.Errorf("%s is %q (%v), want %s", setting, c.Values()[i].Value, err, want)
		}
	}
	if c, _, _ := Load(with(), "OUTBOXD_TOPIC_ROUTE_REGEX='(.*)'"); c.Route.Regex != "'(.*)'" {
		t.Errorf("a value of the env file has lost a second pair of quotes: %s", c.Route.Regex)
	}
}
