package kubernetes

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// reference matches what a kubelet expands in the value of a variable.
var reference = regexp.MustCompile(`\$\$|\$\([^)]*\)`)

// environment does a kubelet's work for a pod's outboxd container. It writes the Secrets and ConfigMaps that the
// container mounts below root, and returns its variables, with the paths of those files changed to match.
func (n namespace) environment(t *testing.T, pod object, root string) map[string]string {
	t.Helper()
	container := pod.named("spec.containers", "outboxd")
	local := map[string]string{}
	for _, mount := range container.list("volumeMounts") {
		dir := mount.text("mountPath")
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
		for name, content := range n.volumeFiles(t, pod.named("spec.volumes", mount.text("name"))) {
			local[dir+"/"+name] = writeFile(t, filepath.Join(root, dir, name), content)
		}
	}
	env := map[string]string{}
	for _, from := range container.list("envFrom") {
		env = n.get(t, "configmaps", from.text("configMapRef.name")).fields("data")
	}
	for _, v := range container.list("env") {
		value := reference.ReplaceAllStringFunc(v.text("value"), func(match string) string {
			if match == "$$" {
				return "$"
			}
			if earlier, ok := env[match[2:len(match)-1]]; ok {
				return earlier
			}
			return match
		})
		if ref := v.at("valueFrom.secretKeyRef"); ref.value != nil {
			value = n.secret(t, ref.text("name"))[ref.text("key")]
		}
		if path, ok := local[value]; ok {
			value = path
		}
		env[v.text("name")] = value
	}
	return env
}

func (n namespace) volumeFiles(t *testing.T, volume object) map[string]string {
	t.Helper()
	if name := volume.text("secret.secretName"); name != "" {
		return n.secret(t, name)
	}
	files := map[string]string{}
	for _, source := range volume.list("projected.sources") {
		var data map[string]string
		from := source.at("secret")
		if from.value != nil {
			data = n.secret(t, from.text("name"))
		} else if from = source.at("configMap"); from.value != nil {
			data = n.get(t, "configmaps", from.text("name")).fields("data")
		}
		for _, item := range from.list("items") {
			files[item.text("path")] = data[item.text("key")]
		}
	}
	return files
}

func (n namespace) secret(t *testing.T, name string) map[string]string {
	t.Helper()
	data := n.get(t, "secrets", name).fields("data")
	for key, encoded := range data {
		decoded, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil {
			t.Fatal(err)
		}
		data[key] = string(decoded)
	}
	return data
}

// node runs the pods of a namespace as local processes, and reports the results of their probes to the API server.
type node struct {
	namespace
	instances map[string]*instance // by pod name

	// The roles that waitRollout last saw. Asking again may find no active instance, because the holder of the lease is
	// "starting" while it reopens its stream, as it does after a change of the tables.
	active, standby *instance
}

type instance struct {
	*harness.Process
	pod   object
	env   map[string]string
	ready string // the status of the Ready condition that was last reported

	startup         *harness.Process // the last run of the startup probe
	startupFailures int
}

// started reports whether the startup probe has succeeded. It runs the probe again after a failure, without waiting.
func (i *instance) started(t *testing.T) bool {
	t.Helper()
	if i.startup != nil {
		if i.startup.Running() {
			return false
		}
		if i.startup.Wait(t) == 0 {
			return true
		}
		i.startupFailures++
	}
	command := i.pod.named("spec.containers", "outboxd").texts("startupProbe.exec.command")
	if command[0] != "/outboxd" {
		t.Fatalf("the image has no %s", command[0])
	}
	i.startup = harness.Start(t, harness.Command{Args: command[1:], Env: i.env})
	return false
}

// probe reports whether an HTTP probe succeeds.
func (i *instance) probe(name string) bool {
	code, _ := i.Get(i.pod.named("spec.containers", "outboxd").text(name + ".httpGet.path"))
	return code == http.StatusOK
}

// exec runs a command with the pod's environment, requires success, and returns its output.
func (i *instance) exec(t *testing.T, args ...string) string {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: args, Env: i.env})
	if code := p.Wait(t); code != 0 {
		t.Fatalf("%v exited with code %d", args, code)
	}
	return p.Stdout()
}

func (i *instance) state() string { return fmt.Sprint(i.Status()["state"]) }

// sync starts new pods, stops deleted ones and updates readiness.
func (n *node) sync(t *testing.T) {
	t.Helper()
	current := map[string]*instance{}
	for _, pod := range n.list(t, "pods", nil) {
		if current[pod.name()] = n.instances[pod.name()]; current[pod.name()] == nil {
			current[pod.name()] = n.startPod(t, pod)
		}
	}
	for name, i := range n.instances {
		if current[name] != nil {
			continue
		}
		i.Signal(syscall.SIGTERM)
		if code := i.Wait(t); code != 0 && code != 4 { // a held instance exits with the code of its error
			t.Errorf("pod %s exited with code %d", name, code)
		}
	}
	n.instances = current
	for name, i := range current {
		if !i.Running() {
			t.Fatalf("pod %s exited", name)
		}
		if ready := map[bool]string{true: "True", false: "False"}[i.started(t) && i.probe("readinessProbe")]; ready != i.ready {
			i.ready = ready
			code, body := n.request(t, http.MethodPatch, n.path("pods", name, "status"),
				`{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "`+ready+`"}]}}`)
			if code != http.StatusOK && code != http.StatusNotFound {
				t.Fatalf("status of %s: %d %s", name, code, body)
			}
		}
	}
}

func (n *node) startPod(t *testing.T, pod object) *instance {
	t.Helper()
	root := t.TempDir()
	i := &instance{pod: pod, env: n.environment(t, pod, root)}
	i.env["OUTBOXD_HTTP_ADDR"] = harness.FreeAddr(t) // the pods share the loopback interface
	args := pod.named("spec.containers", "outboxd").texts("args")
	i.Process = harness.Start(t, harness.Command{Args: args, Env: i.env, Dir: root})
	harness.Eventually(t, "the instance listens", func() bool { return i.probe("livenessProbe") || !i.Running() })
	return i
}

// inState returns the instances that are in a state.
func (n *node) inState(state string) (found []*instance) {
	for _, i := range n.instances {
		if i.state() == state {
			found = append(found, i)
		}
	}
	return found
}

// runs reports whether an instance's pod still existed at the last sync.
func (n *node) runs(i *instance) bool { return n.instances[i.pod.name()] == i }

// until runs the node until done returns true.
func (n *node) until(t *testing.T, what string, done func() bool) {
	t.Helper()
	harness.Eventually(t, what, func() bool { n.sync(t); return done() })
}

// waitRollout runs the node until the only Deployment is rolled out, with an active instance and a standby.
func (n *node) waitRollout(t *testing.T) {
	t.Helper()
	n.until(t, "the rollout is complete", func() bool {
		d := n.list(t, "deployments", nil)[0]
		counts := strings.Join([]string{d.text("status.replicas"), d.text("status.updatedReplicas"), d.text("status.availableReplicas")}, " ")
		if d.text("status.observedGeneration") != d.text("metadata.generation") || counts != "2 2 2" || len(n.instances) != 2 {
			return false
		}
		active, standby := n.inState("active"), n.inState("standby")
		if len(active) != 1 || len(standby) != 1 {
			return false
		}
		n.active, n.standby = active[0], standby[0]
		return true
	})
}
