package kubernetes

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A pod is the state in which the API server last reported a pod of outboxd.
type pod struct{ object }

// isReady reports the Ready condition of a pod or a node.
func (o object) isReady() bool {
	return slices.ContainsFunc(o.list("status.conditions"), func(c object) bool { return c.text("type") == "Ready" && c.text("status") == "True" })
}

func (p pod) container() object { return p.named("status.containerStatuses", "outboxd") }

// get requests a path from the instance. The code is 0 if there is no response.
func (p pod) get(path string) (code int, body string) {
	if p.text("status.podIP") == "" {
		return 0, ""
	}
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}} // a deleted pod's address is silent
	resp, err := client.Get("http://" + p.text("status.podIP") + ":8080" + path)
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	content, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(content)
}

// inState returns the pods whose instances are in a state.
func inState(t *testing.T, pods []pod, state string) []pod {
	t.Helper()
	return slices.DeleteFunc(slices.Clone(pods), func(p pod) bool {
		code, body := p.get("/status")
		return code != http.StatusOK || parse(t, body).text("state") != state
	})
}

// pods returns the namespace's pods. It stops the test if the kubelet has restarted an instance.
func (n namespace) pods(t *testing.T) (pods []pod) {
	t.Helper()
	for _, o := range n.list(t, "pods", nil) {
		p := pod{o}
		if restarts := p.container().text("restartCount"); restarts != "" && restarts != "0" {
			t.Fatalf("%s was restarted: %s", p.name(), p.container().text("lastState"))
		}
		pods = append(pods, p)
	}
	return pods
}

// exec runs a command of outboxd in a pod, requires success, and returns its output and its log.
func (n namespace) exec(t *testing.T, pod string, args ...string) (output, log string) {
	t.Helper()
	var stderr bytes.Buffer
	cmd := n.command("kubectl", append([]string{"exec", "-n", n.name, pod, "--", "/outboxd"}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("outboxd %v in %s: %v\n%s%s", args, pod, err, out, &stderr)
	}
	return string(out), stderr.String()
}

// settings returns the values that outboxd reads in a pod, once that runs. They must be valid, and cause no warning.
func (n namespace) settings(t *testing.T, name string) map[string]string {
	t.Helper()
	harness.Eventually(t, name+" runs", func() bool { return pod{n.get(t, "pods", name)}.container().text("state.running") != "" })
	output, log := n.exec(t, name, "config", "--json")
	for line := range strings.Lines(log) {
		if !strings.Contains(line, "OUTBOXD_SNAPSHOT_WHERE") { // the test values have $(NAME) there on purpose
			t.Errorf("%s: %s", name, line)
		}
	}
	values := map[string]string{}
	for _, variable := range parse(t, `{"all": `+output+"}").list("all") {
		values[variable.text("name")] = variable.text("value")
	}
	return values
}

// evictAndWait evicts a pod as soon as its disruption budget allows that, and returns the instance's exit code.
func (n namespace) evictAndWait(t *testing.T, name string) (exitCode string) {
	t.Helper()
	const finalizers = `{"metadata": {"finalizers": [%s]}}`
	n.call(t, http.MethodPatch, n.path("pods", name), fmt.Sprintf(finalizers, `"example.com/test"`)) // keeps the pod's last status
	harness.Eventually(t, name+" is evicted", func() bool { return n.evict(t, name) })
	harness.Eventually(t, name+" has exited", func() bool {
		exitCode = pod{n.get(t, "pods", name)}.container().text("state.terminated.exitCode")
		return exitCode != ""
	})
	n.call(t, http.MethodPatch, n.path("pods", name), fmt.Sprintf(finalizers, ""))
	return exitCode
}
