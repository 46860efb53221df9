package deployment

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

// An engine runs containers: the machine's Docker, or podman in a sandbox.
type engine struct {
	host       sandbox.Runner // runs a program where the published ports are
	client     sandbox.Runner // env on the host, with the variables for a client of the Docker API
	cli        sandbox.Runner
	compose    sandbox.Runner
	overrides  []string // Compose's options that follow docker-compose.yml
	buildFlags []string
	isPodman   bool
}

func newEngine(t *testing.T) *engine {
	t.Helper()
	note := func(text string) {
		t.Log(text)
		fmt.Println("NOTE: " + text)
	}
	choice, reason := os.Getenv("OUTBOXD_TEST_ENGINE"), "OUTBOXD_TEST_ENGINE selects it"
	if choice == "" {
		choice = "docker"
		if err := probeDocker(t); err != nil {
			choice, reason = "podman", "Docker is unusable: "+strings.Join(strings.Fields(err.Error()), " ")
		}
	}
	switch choice {
	case "docker":
		note("containers run on Docker, with the real images")
		return newDocker(t)
	case "podman":
		note("containers run on podman, with stand-ins for the images of Go, Postgres and Kafka, because " + reason)
		return newPodman(t)
	}
	t.Fatalf("OUTBOXD_TEST_ENGINE is %q, want docker or podman", choice)
	return nil
}

// probeDocker fails unless there is an engine that can pull the Dockerfile's base image.
func probeDocker(t *testing.T) error {
	t.Helper()
	if _, err := os.Stat("/var/run/docker.sock"); err != nil {
		return err
	}
	base := regexp.MustCompile(`(?m)^FROM (\S+)`).FindStringSubmatch(read(t, inRepository(t, "Dockerfile")))[1]
	_, err := sandbox.Runner{"docker"}.Try("pull", "--quiet", base)
	return err
}

func newDocker(t *testing.T) *engine {
	t.Helper()
	e := &engine{host: sandbox.Runner{"env"}, client: sandbox.Runner{"env"}, cli: sandbox.Runner{"docker"}, compose: sandbox.Runner{ctl(t, "tool", "compose")}}
	e.compose.RunSlow(t, "--file", inRepository(t, "docker-compose.yml"), "pull", "--quiet", "postgres", "kafka")
	return e
}

// newPodman starts podman's Docker API in a sandbox that has no network, so nothing can be pulled.
func newPodman(t *testing.T) *engine {
	t.Helper()
	const socket = "/run/podman.sock"
	repository, cache := inRepository(t, "."), ctl(t, "cache")
	standIn := inRepository(t, "test/platform/deployment/testdata/stand-in")
	sandbox.Runner{"go"}.RunSlow(t, "-C", repository, "mod", "download")
	goEnv := decode[struct{ GOROOT, GOCACHE, GOMODCACHE string }](t, harness.Output(t, "go", "env", "-json"))
	variables := strings.Split(ctl(t, "tool", "stand-ins"), "\n")
	compose := ctl(t, "tool", "compose")

	host := sandbox.New(t, ctl(t, "tool", "podman"), "private", repository, cache, goEnv.GOROOT, goEnv.GOCACHE, goEnv.GOMODCACHE)
	host.Run(t, standIn+"/prepare")
	host.Spawn(t, "podman", "system", "service", "--time", "0", "unix://"+socket)
	host.Await(t, "podman serves its API", "curl", "-fsS", "--unix-socket", socket, "http://localhost/_ping")
	// The build reads the machine's Go caches, and writes to overlays.
	host.Write(t, "/go-env/env", "GOPROXY=off\nGOCACHE=/go/cache\nGOMODCACHE=/go/modules\n")
	host.Run(t, "ln", "-s", "/go/root/bin/go", "/usr/bin/go")
	client := host.With("env", "DOCKER_HOST=unix://"+socket, "STAND_IN_CACHE="+cache).With(variables...)
	return &engine{
		host:      host,
		client:    client,
		cli:       host.With("podman"),
		compose:   client.With(compose),
		overrides: []string{"--file", standIn + "/compose.yml"},
		buildFlags: []string{
			"--from", "stand-in", "--pull-never", "--isolation", "chroot", "--layers=false",
			"--volume", "/usr:/usr:ro",
			"--volume", "/go-env:/root/.config/go:ro",
			"--volume", goEnv.GOROOT + ":/go/root:ro",
			"--volume", goEnv.GOCACHE + ":/go/cache:O",
			"--volume", goEnv.GOMODCACHE + ":/go/modules:O",
		},
		isPodman: true,
	}
}

// build builds the Dockerfile, and returns the image's name.
func (e *engine) build(t *testing.T, version string) string {
	t.Helper()
	image := harness.Unique("outboxd-test-")
	e.cli.With("build").With(e.buildFlags...).RunSlow(t, "--build-arg", "VERSION="+version, "--tag", image, inRepository(t, "."))
	t.Cleanup(func() { e.cli.Run(t, "rmi", image) })
	return image
}

// load loads the archive of make image, and returns the name of this machine's image.
func (e *engine) load(t *testing.T) string {
	t.Helper()
	out := e.cli.Run(t, "load", "--input", made(t, "image", "bin/image.tar"))
	var image string
	for _, m := range regexp.MustCompile(`Loaded image: (\S+)`).FindAllStringSubmatch(out, -1) {
		t.Cleanup(func() { e.cli.Run(t, "rmi", m[1]) })
		if image == "" || strings.HasSuffix(m[1], "-"+runtime.GOARCH) {
			image = m[1]
		}
	}
	if image == "" {
		t.Fatalf("no image was named: %s", out)
	}
	return image
}

// file returns the path of a new file that Compose can read.
func (e *engine) file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "compose.yml")
	e.host.Write(t, path, text)
	return path
}

type containerState struct {
	Status    string
	ExitCode  int
	OOMKilled bool
	Pid       int
	Health    struct{ Status string }
}

func (e *engine) state(t *testing.T, container string) containerState {
	t.Helper()
	return decode[[]struct{ State containerState }](t, e.cli.Run(t, "inspect", container))[0].State
}

func (e *engine) waitHealthy(t *testing.T, container string) {
	t.Helper()
	harness.Eventually(t, container+" is healthy", func() bool {
		if e.isPodman { // it leaves the timers to systemd, which the sandbox lacks
			_, _ = e.cli.Try("healthcheck", "run", container)
		}
		return e.state(t, container).Health.Status == "healthy"
	})
}

// stop sends the image's stop signal to a running container, and requires a clean exit.
func (e *engine) stop(t *testing.T, container string) {
	t.Helper()
	if state := e.state(t, container); state.Status != "running" {
		t.Fatalf("%s is not running: %+v", container, state)
	}
	e.cli.Run(t, "stop", "-t", fmt.Sprint(int(harness.Patience.Seconds()/2)), container)
	e.requireCleanExit(t, container)
}

func (e *engine) requireCleanExit(t *testing.T, container string) {
	t.Helper()
	if state := e.state(t, container); state.Status != "exited" || state.ExitCode != 0 || state.OOMKilled {
		t.Errorf("%s did not exit with code 0: %+v", container, state)
	}
}
