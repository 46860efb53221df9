package kubernetes

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

// cluster is a control plane on the loopback interface, and one node.
type cluster struct {
	tools
	url, token string
	client     *http.Client
	node       sandbox.Runner
	cordon     sync.Mutex // held while the node is cordoned
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{tools: newTools(t, "kubernetes"), token: rand.Text()}
	c.node = prepareNode(t, c.tools)
	c.url = "https://" + harness.FreeAddr(t)
	file := func(name string) string { return filepath.Join(c.home, name) }

	etcd, peer := "http://"+harness.FreeAddr(t), "http://"+harness.FreeAddr(t)
	c.start(t, "etcd", "--data-dir", file("etcd"), "--listen-client-urls", etcd, "--advertise-client-urls", etcd,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)

	authority := harness.NewAuthority(t)
	authority.Issue(t, file("cert"), file("key"), "127.0.0.1", "", 24*time.Hour)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(readFile(t, authority.File)))
	c.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Timeout: harness.Patience}
	writeFile(t, c.kubeconfig(), fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}],
  users: [{name: test, user: {token: %q}}],
  contexts: [{name: test, context: {cluster: test, user: test}}]}`, c.url, authority.File, c.token))

	host, port, _ := net.SplitHostPort(strings.TrimPrefix(c.url, "https://"))
	apiserver := c.start(t, "kube-apiserver", "--etcd-servers", etcd,
		"--bind-address", host, "--secure-port", port, "--advertise-address", host,
		"--endpoint-reconciler-type", "none", // the default rejects a loopback address
		"--kubelet-preferred-address-types", "InternalIP",
		"--disable-admission-plugins", "TaintNodesByCondition", // no controller would remove the taint of a new node
		"--tls-cert-file", file("cert"), "--tls-private-key-file", file("key"),
		"--token-auth-file", writeFile(t, file("tokens"), c.token+",admin,admin,system:masters\n"), "--authorization-mode", "RBAC",
		"--service-account-issuer", c.url, "--service-account-key-file", file("cert"), "--service-account-signing-key-file", file("key"),
		"--service-cluster-ip-range", "10.0.0.0/24")
	harness.Eventually(t, "the API server is ready", func() bool {
		select {
		case <-apiserver:
			t.Fatal("the API server exited")
		default:
		}
		code, _ := c.request(t, http.MethodGet, "/readyz", "")
		return code == http.StatusOK
	})

	c.start(t, "kube-controller-manager", "--kubeconfig", c.kubeconfig(), "--secure-port", "0", "--leader-elect=false",
		"--controllers", "deployment,replicaset,disruption,serviceaccount,garbagecollector")
	c.start(t, "kube-scheduler", "--kubeconfig", c.kubeconfig(), "--secure-port", "0", "--leader-elect=false")
	c.startNode(t)

	c.run(t, "kubectl", "create", "-f", c.bin+"/crds")
	harness.Eventually(t, "the CRDs are served", func() bool {
		_, body := c.request(t, http.MethodGet, "/apis/monitoring.coreos.com/v1", "")
		return strings.Contains(body, "PodMonitor") && strings.Contains(body, "PrometheusRule")
	})
	return c
}

// start runs a server until the end of the test. The channel is closed when it exits.
func (c *cluster) start(t *testing.T, name string, args ...string) <-chan struct{} {
	t.Helper()
	log, err := os.Create(filepath.Join(c.home, name+".log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := c.command(name, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); close(exited) }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-exited
		if t.Failed() {
			text := readFile(t, log.Name())
			t.Logf("end of the log of %s:\n%s", name, text[max(0, len(text)-2000):])
		}
	})
	return exited
}

// request calls the API with a YAML body, or with a merge patch. The code is 0 if there is no response.
func (c *cluster) request(t *testing.T, method, path, body string) (code int, response string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, c.url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+c.token)
	r.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.client.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(content)
}

func (c *cluster) call(t *testing.T, method, path, body string) object {
	t.Helper()
	code, response := c.request(t, method, path, body)
	if code/100 != 2 {
		t.Fatalf("%s %s: %d %s", method, path, code, response)
	}
	return parse(t, response)
}

// namespace is a namespace that enforces the restricted Pod Security Standard.
type namespace struct {
	*cluster
	name string
}

func (c *cluster) newNamespace(t *testing.T) namespace {
	t.Helper()
	n := namespace{c, harness.Unique("test-")}
	c.call(t, http.MethodPost, "/api/v1/namespaces", "metadata: {name: "+n.name+", labels: {pod-security.kubernetes.io/enforce: restricted}}")
	t.Cleanup(func() {
		if t.Failed() {
			events, _ := c.try("kubectl", "get", "pods,events", "-n", n.name)
			logs, _ := c.try("kubectl", "logs", "-n", n.name, "--selector", "app.kubernetes.io/name", "--prefix", "--tail", "30", "--ignore-errors")
			t.Log(events, logs)
		}
		c.run(t, "kubectl", "delete", "deployments", "--all", "-n", n.name) // makes room on the node
	})
	return n
}

var apiGroups = map[string]string{
	"pods": "api/v1", "events": "api/v1", "secrets": "api/v1", "configmaps": "api/v1", "serviceaccounts": "api/v1",
	"deployments": "apis/apps/v1", "replicasets": "apis/apps/v1", "poddisruptionbudgets": "apis/policy/v1", "networkpolicies": "apis/networking.k8s.io/v1",
	"podmonitors": "apis/monitoring.coreos.com/v1", "prometheusrules": "apis/monitoring.coreos.com/v1",
}

func (n namespace) path(resource string, rest ...string) string {
	return strings.Join(append([]string{"", apiGroups[resource], "namespaces", n.name, resource}, rest...), "/")
}

func (n namespace) get(t *testing.T, resource, name string) object {
	t.Helper()
	return n.call(t, http.MethodGet, n.path(resource, name), "")
}

// list returns the resources that have all the labels.
func (n namespace) list(t *testing.T, resource string, labels map[string]string) []object {
	t.Helper()
	var terms []string
	for name, value := range labels {
		terms = append(terms, name+"="+value)
	}
	return n.call(t, http.MethodGet, n.path(resource)+"?labelSelector="+url.QueryEscape(strings.Join(terms, ",")), "").list("items")
}

// put creates or updates a Secret or a ConfigMap with one key.
func (n namespace) put(t *testing.T, resource, name, key, value string) {
	t.Helper()
	field := map[string]string{"secrets": "stringData", "configmaps": "data"}[resource]
	body := fmt.Sprintf(`{"metadata": {"name": %q}, %q: {%q: %q}}`, name, field, key, value)
	if code, _ := n.request(t, http.MethodPost, n.path(resource), body); code != http.StatusCreated {
		n.call(t, http.MethodPatch, n.path(resource, name), body)
	}
}

// waitPods waits until exactly count pods exist. It fails at once if the API server refuses a pod for its security.
func (n namespace) waitPods(t *testing.T, count int) (pods []object) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("there are %d pods", count), func() bool {
		for _, set := range n.list(t, "replicasets", nil) {
			if conditions := set.text("status.conditions"); strings.Contains(conditions, "PodSecurity") {
				t.Fatal(conditions)
			}
		}
		pods = n.list(t, "pods", nil)
		return len(pods) == count
	})
	return pods
}

// evict requests a pod's eviction, as a node drain does, and reports whether its disruption budget allowed it.
func (n namespace) evict(t *testing.T, pod string) bool {
	t.Helper()
	code, body := n.request(t, http.MethodPost, n.path("pods", pod, "eviction"), "{apiVersion: policy/v1, kind: Eviction, metadata: {name: "+pod+"}}")
	if code != http.StatusCreated && code != http.StatusTooManyRequests {
		t.Fatalf("evict %s: %d %s", pod, code, body)
	}
	return code == http.StatusCreated
}

//test:tier nightly
func TestCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	startServers(t)
	run := func(name string, test func(*testing.T, namespace)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, c.newNamespace(t))
		})
	}
	run("invalid resources are refused", testInvalidResourcesAreRefused)
	run("kustomization", testKustomization)
	for _, helm := range helms {
		run("install with "+helm, func(t *testing.T, n namespace) { testInstall(t, n, helm) })
	}
	run("eviction during a stalled upgrade", testEvictionDuringStalledUpgrade)
	run("drain and upgrade", testDrainAndUpgrade)
	run("commands in pods", testCommandsInPods)
	run("recovery of a deleted topic", testRecoveryOfADeletedTopic)
	run("held instances", testHeldInstances)
	run("waiting tenant", testWaitingTenantBlocksNoRollout)
}
