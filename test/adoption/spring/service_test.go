package spring

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	fastStart = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xmx384m"
	started   = "Started Application"
	traceID   = "0123456789abcdef0123456789abcdef" // of every deposit
)

// A service is a running instance of the example.
type service struct {
	*harness.Process
	addr string
}

// start runs a program whose standard output is part of its log, where a test can wait for a line.
func start(t *testing.T, env map[string]string, command ...string) *harness.Process {
	t.Helper()
	args := append([]string{"-c", `exec "$@" >&2`, "sh"}, command...)
	return harness.Start(t, harness.Command{Binary: "sh", Args: args, Env: env})
}

func (s *site) java(t *testing.T, args ...string) *harness.Process {
	t.Helper()
	java := harness.Output(t, ctl, "tool", "spring") + "/bin/java"
	env := map[string]string{"JAVA_TOOL_OPTIONS": fastStart, "CLASSPATH": s.classPath}
	return start(t, env, append([]string{java}, args...)...)
}

func (s *site) startService(t *testing.T, options ...string) service {
	t.Helper()
	addr := harness.FreeAddr(t)
	_, port, _ := strings.Cut(addr, ":")
	p := s.java(t, append([]string{
		"com.example.accounts.Application",
		"--server.port=" + port,
		"--spring.datasource.url=" + s.jdbcURL,
		"--spring.datasource.username=" + s.user,
		"--spring.datasource.password=" + s.password,
		"--spring.kafka.bootstrap-servers=" + harness.Brokers(t)[0],
		"--management.otlp.metrics.export.enabled=false", // there is no collector
	}, options...)...)
	p.WaitLog(t, started, 0)
	return service{p, addr}
}

// startProducer starts an instance that does not consume.
func (s *site) startProducer(t *testing.T) service {
	t.Helper()
	return s.startService(t, "--spring.kafka.listener.auto-startup=false",
		"--spring.cloud.stream.bindings.accountEvents-in-0.consumer.auto-startup=false")
}

func (s service) hasLogged(text string) bool {
	return slices.ContainsFunc(s.Lines(), func(l harness.Line) bool { return strings.Contains(l.Text, text) })
}

// deposit adds 1 to the account alice.
func (s service) deposit() error {
	request, err := http.NewRequest(http.MethodPost, "http://"+s.addr+"/accounts/alice/deposits?amount=1", http.NoBody)
	if err != nil {
		return err
	}
	request.Header.Set("Traceparent", "00-"+traceID+"-0123456789abcdef-01")
	response, err := (&http.Client{Timeout: harness.Patience}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the service answered %s", response.Status)
	}
	return nil
}

// writers make concurrent deposits to one account.
type writers struct {
	committed atomic.Int64
	stopping  atomic.Bool
	running   sync.WaitGroup
}

func startWriters(t *testing.T, services ...service) *writers {
	w := &writers{}
	for i := range 3 * len(services) {
		w.running.Go(func() {
			for !w.stopping.Load() {
				if err := services[i%len(services)].deposit(); err != nil {
					t.Errorf("deposit: %v", err)
					return
				}
				w.committed.Add(1)
			}
		})
	}
	t.Cleanup(w.stop)
	return w
}

func (w *writers) awaitMore(t *testing.T) {
	t.Helper()
	want := w.committed.Load() + 100
	harness.Eventually(t, "more deposits are committed", func() bool { return t.Failed() || w.committed.Load() >= want })
}

func (w *writers) stop() {
	w.stopping.Store(true)
	w.running.Wait()
}
