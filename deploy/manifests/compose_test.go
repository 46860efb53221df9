package manifests

import (
	"encoding/json"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

type composeService struct {
	Build           any
	Environment     map[string]string
	Ports           []composePort
	Restart         string
	StopGracePeriod string `json:"stop_grace_period"`
}

type composePort struct {
	HostIP string `json:"host_ip"`
	Target int
}

// composeServices returns the services of all profiles as Compose resolves them. That needs no daemon.
func composeServices(t *testing.T) map[string]composeService {
	t.Helper()
	home := t.TempDir()
	cmd := exec.Command(tool(t, "compose"), "--file", "../../docker-compose.yml", "--profile", "*", "config", "--format", "json")
	cmd.Env = []string{"HOME=" + home, "DOCKER_HOST=unix://" + home + "/absent.sock"}
	var project struct{ Services map[string]composeService }
	if err := json.Unmarshal(runCleanly(t, cmd), &project); err != nil {
		t.Fatal(err)
	}
	return project.Services
}

// effectiveSettings returns what "outboxd config" prints for an environment. That command opens no connection.
func effectiveSettings(t *testing.T, binary string, env map[string]string) map[string]string {
	t.Helper()
	cmd := exec.Command(binary, "config", "--json")
	cmd.Env = []string{}
	for name, value := range env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	var values []struct{ Name, Value string }
	if err := json.Unmarshal(runCleanly(t, cmd), &values); err != nil {
		t.Fatal(err)
	}
	settings := map[string]string{}
	for _, v := range values {
		settings[v.Name] = v.Value
	}
	return settings
}

func TestComposeFileConfiguresItsConnectors(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "outboxd")
	build := exec.Command("go", "-C", "../..", "build", "-trimpath", "-ldflags=-s -w", "-o", binary, "./cmd/outboxd")
	build.Env = append(build.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	services := composeServices(t)
	requireListener := func(connector, service, port string) {
		if !slices.ContainsFunc(services[service].Ports, func(p composePort) bool { return strconv.Itoa(p.Target) == port }) {
			t.Errorf("%s uses %s:%s, which is no port of a service", connector, service, port)
		}
	}
	names := map[string]bool{}
	for name, service := range services {
		for _, port := range service.Ports {
			if port.HostIP != "127.0.0.1" {
				t.Errorf("%s publishes port %d on %q, want 127.0.0.1", name, port.Target, port.HostIP)
			}
		}
		if service.Build == nil {
			continue
		}
		settings := effectiveSettings(t, binary, service.Environment)
		names[settings["OUTBOXD_NAME"]] = true
		if service.Restart != "unless-stopped" {
			t.Errorf("%s has restart: %s, want unless-stopped, which outlasts the migrations", name, service.Restart)
		}
		if settings["OUTBOXD_HIDE_KEYS"] != "false" {
			t.Errorf("%s hides the keys on its status page", name)
		}
		if codec := settings["OUTBOXD_KAFKA_COMPRESSION"]; codec != "none" {
			t.Errorf("%s compresses with %s, want none, which every consumer reads", name, codec)
		}

		source, err := url.Parse(service.Environment["OUTBOXD_SOURCE_URL"])
		if err != nil {
			t.Fatal(err)
		}
		requireListener(name, source.Hostname(), source.Port())
		host, port, _ := net.SplitHostPort(settings["OUTBOXD_HTTP_ADDR"])
		if host != "" {
			t.Errorf("%s listens only on %s, which a published port does not reach", name, host)
		}
		requireListener(name, name, port)
		brokers, advertised := settings["OUTBOXD_KAFKA_BROKERS"], services["kafka"].Environment["KAFKA_ADVERTISED_LISTENERS"]
		if !slices.Contains(strings.Split(advertised, ","), "INSIDE://"+brokers) {
			t.Errorf("%s uses the broker %s, but Kafka advertises %s", name, brokers, advertised)
		}
		requireTimeToDrain(t, name, service.StopGracePeriod, settings["OUTBOXD_DRAIN_TIMEOUT"])
	}
	if len(names) != 2 {
		t.Errorf("connector names = %v, want one for Postgres and another for MySQL", names)
	}
}

func TestComposeFileHasTheRecommendedTables(t *testing.T) {
	words := func(path string) string { return strings.Join(strings.Fields(readFile(t, path)), " ") }
	columns := regexp.MustCompile(`CREATE TABLE (?:shop\.)?outbox (\( .*? \));`).FindAllStringSubmatch(words("../../docker-compose.yml"), -1)
	if len(columns) != 2 {
		t.Fatalf("found %d tables, want one for each database", len(columns))
	}
	for _, match := range columns {
		if !strings.Contains(words("../../docs/events/outbox-table.md"), match[1]) {
			t.Errorf("the manual does not recommend the columns %s", match[1])
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func requireTimeToDrain(t *testing.T, name, stopTimeout, drainTimeout string) {
	t.Helper()
	drain, err := time.ParseDuration(drainTimeout)
	if err != nil {
		t.Fatal(err)
	}
	if limit, err := time.ParseDuration(stopTimeout); err != nil || limit < drain+10*time.Second {
		t.Errorf("%s is killed after %q, want 10s more than the drain timeout %v", name, stopTimeout, drain)
	}
}
