package manifests

import (
	"encoding/json"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The manual's service must be valid for Compose, fit the image, and reach the servers of docker-compose.yml. Package
// test/e2e runs its command and its health check.
func TestDevelopmentFragmentFitsTheImage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/start/development.md")
	if err != nil {
		t.Fatal(err)
	}
	fragment := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)
	if fragment == nil {
		t.Fatal("the page has no YAML block")
	}
	home := t.TempDir()
	cmd := exec.Command(tool(t, "compose"), "--project-name", "shop", "--file", "-", "config", "--format", "json")
	cmd.Env = []string{"HOME=" + home, "DOCKER_HOST=unix://" + home + "/absent.sock"}
	cmd.Stdin = strings.NewReader(string(fragment[1]))
	var project struct {
		Services map[string]struct {
			Environment map[string]string
			Healthcheck struct{ Test []string }
		}
	}
	if err := json.Unmarshal(runCleanly(t, cmd), &project); err != nil {
		t.Fatal(err)
	}
	service := project.Services["outboxd"]

	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	check := service.Healthcheck.Test
	if len(check) < 2 || check[0] != "CMD" {
		t.Fatalf("the health check is %q, want CMD and a program, because the image has no shell", check)
	}
	if !strings.Contains(string(dockerfile), `ENTRYPOINT ["`+check[1]+`"]`) {
		t.Errorf("the health check runs %s, which is not the image's only program", check[1])
	}

	servers := composeServices(t)
	source, err := url.Parse(service.Environment["OUTBOXD_SOURCE_URL"])
	if err != nil {
		t.Fatal(err)
	}
	database := servers[source.Hostname()].Environment
	if password, _ := source.User.Password(); password != database["POSTGRES_PASSWORD"] {
		t.Errorf("the URL's password is not that of service %s", source.Hostname())
	}
	if source.Path != "/"+database["POSTGRES_DB"] {
		t.Errorf("the URL's database is %s, want %s", source.Path, database["POSTGRES_DB"])
	}
	brokers := service.Environment["OUTBOXD_KAFKA_BROKERS"]
	advertised := servers["kafka"].Environment["KAFKA_ADVERTISED_LISTENERS"]
	if !slices.Contains(strings.Split(advertised, ","), "INSIDE://"+brokers) {
		t.Errorf("the broker is %s, but Kafka advertises %s", brokers, advertised)
	}
}
