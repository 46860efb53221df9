package deployment

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

// The subtests run one at a time, because docker-compose.yml publishes fixed ports.
func TestContainers(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	t.Run("image", func(t *testing.T) { testConfinedImage(t, e) })
	t.Run("Dockerfile", func(t *testing.T) {
		const version = "1.2.3-test"
		image := e.build(t, version)
		reported := decode[struct{ Version string }](t, e.cli.Run(t, "run", "--rm", "--network", "none", image, "version", "--json"))
		if reported.Version != version {
			t.Errorf("outboxd version reports %s, want %s", reported.Version, version)
		}
		t.Run("compose", func(t *testing.T) { testComposeFile(t, e, image) })
		t.Run("dev", func(t *testing.T) { testDevelopmentFragment(t, e, image) })
		t.Run("Testcontainers", func(t *testing.T) { testTestcontainers(t, e, image) })
	})
}

// A project is one use of docker-compose.yml.
type project struct {
	*engine
	name    string
	compose sandbox.Runner
}

func newProject(t *testing.T, e *engine, options ...string) *project {
	t.Helper()
	p := &project{engine: e, name: harness.Unique("outboxd-test-")}
	p.compose = e.compose.With("--project-name", p.name, "--file", inRepository(t, "docker-compose.yml")).With(options...)
	t.Cleanup(func() { p.compose.Run(t, "down", "--volumes", "--remove-orphans", "--timeout", "0") })
	p.compose.LogOnFailure(t, "logs", "--tail", "40")
	return p
}

func (p *project) container(service string) string { return p.name + "-" + service + "-1" }

// instruction returns the command in the opening comment of docker-compose.yml that contains text.
func instruction(t *testing.T, text string) string {
	t.Helper()
	file := regexp.MustCompile(`\\\n# +`).ReplaceAllString(read(t, inRepository(t, "docker-compose.yml")), "")
	for _, m := range regexp.MustCompile(`(?m)^#   (\S.*)$`).FindAllStringSubmatch(file, -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("docker-compose.yml has no command with %q", text)
	return ""
}

// follow runs an instruction that begins with "docker compose exec", with more arguments.
func (p *project) follow(t *testing.T, text, more string) string {
	t.Helper()
	args := strings.TrimPrefix(instruction(t, text), "docker compose exec")
	return sandbox.Runner{"sh", "-c", `"$@" exec -T` + args + " " + more, "sh"}.Run(t, p.compose...)
}

func (p *project) insertRow(t *testing.T) { t.Helper(); p.follow(t, "INSERT", "") }

// requireRecord reads the event of insertRow from Kafka.
func (p *project) requireRecord(t *testing.T) {
	t.Helper()
	const want = "id:1,eventType:OrderPlaced,aggregateType:order\t1\t{\"total\": 42}"
	if got := p.follow(t, "kafka-console-consumer.sh", "--max-messages 1"); got != want {
		t.Errorf("the consumer printed %q, want %q", got, want)
	}
}

func (p *project) waitReady(t *testing.T) {
	t.Helper()
	command, _, _ := strings.Cut(instruction(t, "/readyz"), "#")
	p.host.Await(t, "outboxd is ready", strings.Fields(command)...)
}

func imageOverride(t *testing.T, e *engine, image string) string {
	t.Helper()
	return e.file(t, "services: {outboxd: {image: "+image+"}}")
}

func testComposeFile(t *testing.T, e *engine, image string) {
	p := newProject(t, e, "--file", imageOverride(t, e, image))
	p.compose.Run(t, "up", "--detach", "--no-build")
	p.waitReady(t)
	p.insertRow(t)
	p.requireRecord(t)
	if status := p.host.Shell(t, instruction(t, "/status")); !strings.Contains(status, `"active"`) {
		t.Errorf("the status is not active: %s", status)
	}
	p.waitHealthy(t, p.container("postgres"))
	p.waitHealthy(t, p.container("kafka"))
	p.compose.Run(t, "stop", "outboxd")
	p.requireCleanExit(t, p.container("outboxd"))
}

func testDevelopmentFragment(t *testing.T, e *engine, image string) {
	p := newProject(t, e)
	fragment := harness.ReadPage(t, "start/development.md").Blocks(t, "Docker Compose", "yaml")[0]
	dev := e.compose.With("--project-name", p.name, "--file", e.file(t, fragment), "--file", imageOverride(t, e, image))
	dev.Run(t, "up", "--detach") // before the servers, for which it must wait
	if _, err := e.cli.Try("exec", p.container("outboxd"), "/outboxd", "status"); err == nil {
		t.Error("outboxd status succeeds without a database")
	}
	p.compose.Run(t, "up", "--detach", "--no-build", "postgres", "kafka")
	p.waitHealthy(t, p.container("outboxd"))
	p.insertRow(t)
	p.requireRecord(t)
	p.stop(t, p.container("outboxd"))
}

func testConfinedImage(t *testing.T, e *engine) {
	const memory = 128 << 20
	image := e.load(t)
	p := newProject(t, e)
	p.compose.Run(t, "up", "--detach", "--no-build", "postgres", "kafka")
	p.waitHealthy(t, p.container("postgres"))

	container := p.name + "-confined"
	run := e.cli.With("run", "--detach", "--name", container, "--network", p.name+"_default", "--publish", "127.0.0.1:8080:8080",
		"--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges", "--memory", fmt.Sprint(memory), "--memory-swap", fmt.Sprint(memory))
	type service struct{ Environment map[string]string }
	config := decode[struct{ Services map[string]service }](t, p.compose.Run(t, "config", "--format", "json"))
	for name, value := range config.Services["outboxd"].Environment {
		if name != "OUTBOXD_HTTP_ADDR" { // the image sets it
			run = run.With("--env", name+"="+value)
		}
	}
	t.Cleanup(func() { e.cli.Run(t, "rm", "--force", container) })
	run.Run(t, image)
	sandbox.Runner{"sh", "-c", `"$@" 2>&1`, "sh"}.With(e.cli...).LogOnFailure(t, "logs", container)

	p.waitReady(t)
	process := fmt.Sprint("/proc/", e.state(t, container).Pid)
	requireUnprivileged(t, e.host, process)
	for _, path := range []string{"/", "/tmp", "/var/lib/outboxd"} {
		if options := mountOptions(t, e.host, process, path); !strings.HasPrefix(options, "ro,") {
			t.Errorf("%s is mounted with %s, want read-only", path, options)
		}
	}
	if limit := memoryLimit(t, e.host, process); limit != fmt.Sprint(memory) {
		t.Errorf("the memory limit is %s, want %d", limit, memory)
	}
	p.insertRow(t)
	p.requireRecord(t)
	p.stop(t, container)
}
