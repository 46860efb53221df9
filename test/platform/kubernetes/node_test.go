package kubernetes

import (
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

const (
	nodeName    = "node"
	nodeAddress = "10.77.0.1" // on the pods' bridge

	// Where the pods find the servers.
	postgresAddress = nodeAddress + ":5432"
	kafkaAddress    = nodeAddress + ":9092"
)

func absolute(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// prepareNode starts the sandbox for containerd and the kubelet. It shares the test's network, and sets that up.
func prepareNode(t *testing.T, x tools) sandbox.Runner {
	t.Helper()
	// The loopback interface of the machine's own network is up.
	if lo, err := net.InterfaceByName("lo"); err != nil || lo.Flags&net.FlagUp != 0 {
		t.Fatal("this test needs a new network namespace: run it with go test -exec ./isolate")
	}
	node := sandbox.New(t, harness.Output(t, ctl, "tool", "containerd"), "shared", filepath.Dir(x.bin), filepath.Dir(x.home), absolute(t, "../../.."))
	node.Run(t, absolute(t, "testdata/prepare-node"), nodeAddress)
	return node
}

// startNode starts containerd and the kubelet. The node has every image that the tests name, because it can pull none.
func (c *cluster) startNode(t *testing.T) {
	t.Helper()
	c.node.Spawn(t, "containerd")
	c.node.Await(t, "containerd serves its API", "ctr", "version")
	images := c.node.With("ctr", "--namespace", "k8s.io", "images")
	images.Run(t, "import", "/pause.tar")
	images.Run(t, "tag", "registry.example/pause:v1", "registry.example/proxy:v1", "registry.example/agent:v1")
	images.Run(t, "import", absolute(t, "../../../bin/image.tar")) // of make image
	outboxd := regexp.MustCompile(`\S+/outboxd:\S+`).FindString(images.Run(t, "list", "--quiet"))
	digest := parse(t, readFile(t, fullValues)).text("image.digest")
	images.Run(t, "tag", outboxd, "registry.example/outboxd:v1", "registry.example/outboxd:v2", "registry.example/outboxd@"+digest)

	c.node.Spawn(t, c.bin+"/kubelet", "--config", "/etc/kubelet.yaml", "--kubeconfig", c.kubeconfig(), "--node-ip", nodeAddress, "--hostname-override", nodeName)
	harness.Eventually(t, "the node is ready", func() bool {
		code, body := c.request(t, http.MethodGet, "/api/v1/nodes/"+nodeName, "")
		return code == http.StatusOK && parse(t, body).isReady()
	})
}

// startServers starts Postgres and Kafka, and forwards the pods' connections to them.
func startServers(t *testing.T) {
	t.Helper()
	harness.Disposable(t, "postgres", "kafka")
	postgres, err := url.Parse(harness.RequireEnv(t, "OUTBOXD_TEST_POSTGRES"))
	if err != nil {
		t.Fatal(err)
	}
	for address, server := range map[string]string{postgresAddress: postgres.Host, kafkaAddress: harness.Brokers(t)[0]} {
		proxy, err := faultproxy.Listen(address, server)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
	}
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA_SETTINGS", "advertised.listeners=PLAINTEXT://"+kafkaAddress)
	harness.Ctl(t, "stop", "kafka")
	harness.Ctl(t, "start", "kafka")
}

// cordoned runs f while the node accepts no new pods, as during a drain.
func (c *cluster) cordoned(t *testing.T, f func()) {
	t.Helper()
	c.cordon.Lock()
	defer c.cordon.Unlock()
	c.run(t, "kubectl", "cordon", nodeName)
	defer c.run(t, "kubectl", "uncordon", nodeName)
	f()
}
