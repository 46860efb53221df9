package debezium

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
)

func TestEveryReaderOfTheEnvFileGetsTheRoute(t *testing.T) {
	t.Parallel()
	const regex, replacement = `(?<routedByValue>\w+)\.v1`, "${routedByValue}.events"
	file := conversion{worker: plainWorker, options: options{
		"database.password":                   "p",
		smt + "route.topic.regex":             regex,
		smt + "route.topic.replacement":       replacement,
		"producer.override.security.protocol": "SASL_SSL",
		"producer.override.sasl.mechanism":    "PLAIN",
		"producer.override.sasl.jaas.config":  `org.apache.kafka.common.security.plain.PlainLoginModule required username="$ConnectionString" password="Endpoint=sb";`,
	}}.run(t).EnvFile()
	expect.Lacks(t, "env file", file, "kustomize")

	// Compose expands references and systemd removes backslashes, each as a shell does.
	cmd := exec.CommandContext(t.Context(), "sh", "-ac", file+"\nenv")
	cmd.Env = []string{} // the test runner has variables with outboxd's prefix
	shell, err := cmd.Output()
	require.NoError(t, "shell", err)
	own, _, err := config.ParseEnvFile(strings.NewReader(file))
	require.NoError(t, "--env-file", err)

	for reader, environ := range map[string][]string{
		"a shell": strings.Split(string(shell), "\n"), "kustomize and Docker": strings.Split(file, "\n"), "outboxd": own,
	} {
		c, warnings, err := config.Load(environ)
		require.NoError(t, reader, err)
		expect.Equal(t, reader+": warnings", len(warnings), 0)
		expect.Equal(t, reader+": route", c.Route, config.Route{Regex: regex, Replacement: replacement})
		expect.Equal(t, reader+": user", c.Kafka.Security.Username, "$ConnectionString")
	}
}

func TestEnvFileSaysWhoMisreadsAValue(t *testing.T) {
	t.Parallel()
	for password, want := range map[string]string{
		`pa$word`: "kustomize.*\nOUTBOXD_SOURCE_PASSWORD='pa$word'",
		`pa\word`: "kustomize.*\nOUTBOXD_SOURCE_PASSWORD='pa\\word'",
		`it's`:    "kustomize.*\nOUTBOXD_SOURCE_PASSWORD=\"it's\"",
		`it's $5`: "Only outboxd.*\nOUTBOXD_SOURCE_PASSWORD=\"it's $5\"",
		`word\`:   "Only outboxd.*\nOUTBOXD_SOURCE_PASSWORD='word\\'",
	} {
		comment, line, _ := strings.Cut(want, ".*")
		before, _, found := strings.Cut(conversion{options: options{"database.password": password}}.run(t).EnvFile(), line+"\n")
		expect.Equal(t, "has"+line, found, true)
		expect.Contains(t, "the comment above "+password, before[strings.LastIndex(before, "\n"):], comment)
	}
}
