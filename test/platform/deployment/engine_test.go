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

// An engine is the machine's Docker, or one in a sandbox.
type engine struct {
	host       sandbox.Runner // runs a program where the engine's socket and the published ports are
	cli        sandbox.Runner
	compose    sandbox.Runner
	dockerfile string
}

func newEngine(t *testing.T) *engine {
	t.Helper()
	note := func(text string) {
		t.Log(text)
		fmt.Println("NOTE: " + text)
	}
	choice, reason := os.Getenv("OUTBOXD_TEST_ENGINE"), "OUTBOXD_TEST_ENGINE selects it"
	if choice == "" {
		choice = "machine"
		if err := probeDocker(t); err != nil {
			choice, reason = "sandbox", "the machine's is unusable: "+strings.Join(strings.Fields(err.Error()), " ")
		}
	}
	switch choice {
	case "machine":
		note("containers run on the machine's Docker, with the real images")
		return useMachineDocker(t)
	case "sandbox":
		note("containers run on a Docker in a sandbox, with stand-ins for the images of Go, Postgres and Kafka, because " + reason)
		return startDocker(t)
	}
	t.Fatalf("OUTBOXD_TEST_ENGINE is %q, want machine or sandbox", choice)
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

func engineOn(t *testing.T, host sandbox.Runner) *engine {
	t.Helper()
	return &engine{host: host, cli: host.With("docker"), compose: host.With(ctl(t, "tool", "compose")), dockerfile: inRepository(t, "Dockerfile")}
}

func useMachineDocker(t *testing.T) *engine {
	t.Helper()
	e := engineOn(t, sandbox.Runner{"env"})
	e.compose.RunSlow(t, "--file", inRepository(t, "docker-compose.yml"), "pull", "--quiet", "postgres", "kafka")
	return e
}

// startDocker starts an engine in a sandbox that has no network, so nothing can be pulled.
func startDocker(t *testing.T) *engine {
	t.Helper()
	repository, root := inRepository(t, "."), ctl(t, "tool", "docker")
	sandbox.Runner{"go"}.RunSlow(t, "-C", repository, "mod", "download")
	goEnv := decode[struct{ GOROOT, GOMODCACHE string }](t, harness.Output(t, "go", "env", "-json"))
	programs := append(strings.Split(ctl(t, "tool", "stand-ins"), "\n"), "GOROOT="+goEnv.GOROOT, "GOMODCACHE="+goEnv.GOMODCACHE)

	host := sandbox.New(t, root, "private", repository, ctl(t, "cache"), goEnv.GOROOT, goEnv.GOMODCACHE)
	host.Spawn(t, "dockerd")
	host.Await(t, "Docker serves its API", "docker", "version")
	host.With("env").With(programs...).RunSlow(t, inRepository(t, "test/platform/deployment/testdata/stand-in/prepare"), repository, root)

	e := engineOn(t, host.With("env", "TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_CHECKS_DISABLE=true")) // they need images
	// This directive pulls a parser. Without it, Docker uses its own.
	e.dockerfile = e.file(t, strings.TrimPrefix(read(t, e.dockerfile), "# syntax=docker/dockerfile:1\n"))
	return e
}

// build builds the Dockerfile, and returns the image's name.
func (e *engine) build(t *testing.T, version string) string {
	t.Helper()
	image := harness.Unique("outboxd-test-")
	e.cli.RunSlow(t, "build", "--file", e.dockerfile, "--build-arg", "VERSION="+version, "--tag", image, inRepository(t, "."))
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

// file returns the path of a new file that Docker and Compose can read.
func (e *engine) file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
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
	harness.Eventually(t, container+" is healthy", func() bool { return e.state(t, container).Health.Status == "healthy" })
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
