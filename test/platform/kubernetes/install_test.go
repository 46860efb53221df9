package kubernetes

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The other tests prove nothing unless the cluster validates what it is sent.
func testInvalidResourcesAreRefused(t *testing.T, n namespace) {
	n.call(t, http.MethodPost, n.path("serviceaccounts"), "metadata: {name: root}")
	for resource, tc := range map[string]struct{ body, want string }{
		"pods":        {"{metadata: {name: a}, spec: {serviceAccountName: root, containers: [{name: a, image: a}]}}", "violates PodSecurity"},
		"podmonitors": {"{apiVersion: monitoring.coreos.com/v1, kind: PodMonitor, metadata: {name: a}, spec: {selector: {}, endpoints: []}}", "unknown field"},
	} {
		if code, body := n.request(t, http.MethodPost, n.path(resource)+"?fieldValidation=Strict", tc.body); !strings.Contains(body, tc.want) {
			t.Errorf("%s: %d %s, want %q", resource, code, body, tc.want)
		}
	}
}

func testKustomization(t *testing.T, n namespace) {
	for _, name := range []string{"orders-outboxd", "invoices-outboxd"} {
		n.put(t, "secrets", name, "source-url", "postgres://relay@127.0.0.1/"+name)
		n.put(t, "secrets", name, "http-token", "sixteen-characters")
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../../deploy/kubernetes")); err != nil {
		t.Fatal(err)
	}
	writeFile(t, dir+"/kustomization.yaml", strings.Replace(readFile(t, dir+"/kustomization.yaml"), "newTag: latest", "newTag: v1", 1))
	n.run(t, "kubectl", "apply", "-n", n.name, "--validate=strict", "-k", dir)
	n.run(t, "kubectl", "apply", "-n", n.name, "--validate=strict", "-f", dir+"/podmonitor.yaml")
	for name, settings := range requireConnectors(t, n, 4) {
		if settings["OUTBOXD_NAME"]+"-outboxd" != name || settings["OUTBOXD_HTTP_TOKEN"] == "" {
			t.Errorf("%s: connector %s; want a matching name and a token for commands", name, settings["OUTBOXD_NAME"])
		}
		n.get(t, "deployments", name).named("spec.template.spec.volumes", "secrets").require(t, map[string]string{"secret.secretName": name})
	}
}

func testInstall(t *testing.T, n namespace, helm string) {
	n.put(t, "secrets", "orders-db", "url", "postgres://relay@127.0.0.1/shop")
	n.put(t, "secrets", "kafka", "user", "relay")
	n.put(t, "secrets", "kafka", "password", "kafka-password")
	n.put(t, "configmaps", "kafka-ca", "ca.crt", readFile(t, harness.NewAuthority(t).File))
	n.call(t, http.MethodPost, n.path("serviceaccounts"), "metadata: {name: billing}")

	// Helm 3 only warns of unknown fields.
	rendered := n.run(t, helm, "template", "shop", chart, "-n", n.name, "-f", fullValues)
	n.run(t, "kubectl", "create", "--dry-run=server", "--validate=strict", "-f", tempFile(t, rendered))

	notes := n.run(t, helm, "install", "shop", chart, "-n", n.name, "-f", fullValues)
	if want := "orders: deployment/shop-outboxd-orders, 2 replicas"; !strings.Contains(notes, want) {
		t.Errorf("the notes lack %q:\n%s", want, notes)
	}
	settings := requireConnectors(t, n, 5)
	orders, billing := settings["shop-outboxd-orders"], settings["shop-outboxd-2024"]
	if orders["OUTBOXD_NAME"] != "orders" || billing["OUTBOXD_NAME"] != "2024" {
		t.Errorf("connector names %q and %q", orders["OUTBOXD_NAME"], billing["OUTBOXD_NAME"])
	}
	pod := n.list(t, "pods", map[string]string{"app.kubernetes.io/component": "orders"})[0]
	for name, want := range map[string]string{
		"OUTBOXD_BUFFER_EVENTS":       "1000000",
		"OUTBOXD_AUTO_SETUP":          "false",
		"OUTBOXD_SNAPSHOT_WHERE":      "note <> $$$(OUTBOXD_NAME)$$ AND \"kind\" = '{{ a }}\\'\n",
		"OUTBOXD_KAFKA_SASL_USERNAME": "relay",
	} {
		if orders[name] != want {
			t.Errorf("%s = %q, want %q", name, orders[name], want)
		}
	}
	pod.require(t, map[string]string{"spec.serviceAccountName": "shop-outboxd", "spec.initContainers.0.restartPolicy": "Always", "metadata.labels.team": "payments"})
	if got := n.get(t, "serviceaccounts", "shop-outboxd").fields("metadata.annotations"); got["eks.amazonaws.com/role-arn"] == "" {
		t.Errorf("the service account has the annotations %v", got)
	}
	n.get(t, "deployments", "shop-outboxd-2024").require(t, map[string]string{
		"spec.template.spec.serviceAccountName":              "billing",
		"spec.template.spec.initContainers":                  "",
		"spec.template.spec.containers.0.resources.limits":   "map[memory:1Gi]",
		"spec.template.spec.containers.0.resources.requests": "map[cpu:100m ephemeral-storage:100Mi memory:96Mi]",
	})

	// Removing a connector does not restart the others.
	before := podNames(n.list(t, "pods", map[string]string{"app.kubernetes.io/component": "orders"}))
	first, _, _ := strings.Cut(readFile(t, fullValues), `  - name: "2024"`)
	n.run(t, helm, "upgrade", "shop", chart, "-n", n.name, "-f", tempFile(t, first))
	if after := podNames(n.waitPods(t, 2)); !slices.Equal(before, after) {
		t.Errorf("the pods changed from %v to %v", before, after)
	}
	n.get(t, "deployments", "shop-outboxd-orders").require(t, map[string]string{"metadata.generation": "1"})

	n.run(t, helm, "uninstall", "shop", "-n", n.name)
	n.waitPods(t, 0)
	for resource := range apiGroups {
		if left := n.list(t, resource, map[string]string{"app.kubernetes.io/instance": "shop"}); len(left) > 0 {
			t.Errorf("%s %s is left", resource, left[0].name())
		}
	}
	n.get(t, "secrets", "orders-db")
}

func podNames(pods []object) (names []string) {
	for _, pod := range pods {
		names = append(names, pod.name())
	}
	slices.Sort(names)
	return names
}

// requireConnectors checks what the chart and the kustomization have in common, once the pods run. It returns
// the settings of each of the two Deployments.
func requireConnectors(t *testing.T, n namespace, pods int) map[string]map[string]string {
	t.Helper()
	n.waitPods(t, pods)
	all := map[string]map[string]string{}
	for _, d := range n.list(t, "deployments", nil) {
		own := n.list(t, "pods", d.fields("spec.selector.matchLabels"))
		if slices.ContainsFunc(own, func(p object) bool { return !strings.HasPrefix(p.name(), d.name()) }) || len(own) < 2 {
			t.Fatalf("%s selects %v; want its own pods, with a standby", d.name(), podNames(own))
		}
		pod, budget := own[0], n.get(t, "poddisruptionbudgets", d.name())
		for what, labels := range map[string]map[string]string{
			"disruption budget": budget.fields("spec.selector.matchLabels"),
			"spread constraint": pod.fields("spec.topologySpreadConstraints.0.labelSelector.matchLabels"),
		} {
			if got := podNames(n.list(t, "pods", labels)); !slices.Equal(got, podNames(own)) {
				t.Errorf("the %s of %s selects %v", what, d.name(), got)
			}
		}
		budget.require(t, map[string]string{"spec.unhealthyPodEvictionPolicy": "AlwaysAllow"})
		d.require(t, map[string]string{"spec.strategy.rollingUpdate": "map[maxSurge:1 maxUnavailable:0]"})
		pod.require(t, map[string]string{
			"spec.enableServiceLinks":                                  "false",
			"spec.automountServiceAccountToken":                        "false",
			"spec.terminationGracePeriodSeconds":                       "40",
			"spec.containers.0.securityContext.readOnlyRootFilesystem": "true",
			"spec.containers.0.terminationMessagePolicy":               "FallbackToLogsOnError",
			"spec.containers.0.livenessProbe.httpGet.path":             "/livez",
			"spec.containers.0.readinessProbe.httpGet.path":            "/readyz?for=rollout",
			"spec.containers.0.readinessProbe.httpGet.port":            "http",
		})
		container := pod.named("spec.containers", "outboxd")
		container.named("volumeMounts", "tmp").require(t, map[string]string{"mountPath": "/tmp", "readOnly": ""})
		if image := container.text("image"); !strings.HasPrefix(image, "registry.example/outboxd:") {
			t.Errorf("%s has the image %s", d.name(), image)
		}

		settings := n.settings(t, pod.name())
		if port := container.named("ports", "http").text("containerPort"); settings["OUTBOXD_HTTP_ADDR"] != ":"+port {
			t.Errorf("%s listens on %s, but its port is %s", d.name(), settings["OUTBOXD_HTTP_ADDR"], port)
		}
		if drain, err := time.ParseDuration(settings["OUTBOXD_DRAIN_TIMEOUT"]); err != nil || drain > 30*time.Second {
			t.Errorf("%s: the drain timeout %s needs a longer grace period", d.name(), settings["OUTBOXD_DRAIN_TIMEOUT"])
		}
		all[d.name()] = settings
	}
	if len(all) != 2 {
		t.Fatalf("%d deployments", len(all))
	}

	monitor, policy := n.list(t, "podmonitors", nil)[0], n.list(t, "networkpolicies", nil)[0]
	for _, labels := range []map[string]string{monitor.fields("spec.selector.matchLabels"), policy.fields("spec.podSelector.matchLabels")} {
		if got := n.list(t, "pods", labels); len(got) != pods || len(labels) == 0 {
			t.Errorf("%v selects %v; want exactly the outboxd pods", labels, podNames(got))
		}
	}
	monitor.require(t, map[string]string{"spec.podMetricsEndpoints.0.port": "http", "spec.podMetricsEndpoints.0.path": "/metrics"})
	requireEgress(t, policy)
	return all
}

// requireEgress checks that a policy lists the ports of the documented providers, and port 80 for the EKS Pod Identity
// agent only.
func requireEgress(t *testing.T, policy object) {
	t.Helper()
	peers := map[string]string{}
	for _, rule := range policy.list("spec.egress") {
		for _, port := range rule.list("ports") {
			peers[port.text("port")+"/"+port.text("protocol")] += "to " + rule.text("to")
		}
	}
	for port := range strings.FieldsSeq("53/UDP 53/TCP 443/TCP 3306/TCP 3307/TCP 5432/TCP 8081/TCP 9092/TCP 9093/TCP 9094/TCP 9096/TCP 9098/TCP 9194/TCP 9196/TCP 9198/TCP") {
		if peers[port] != "to " {
			t.Errorf("egress to port %s is not open", port)
		}
	}
	if want := "to [map[ipBlock:map[cidr:169.254.170.23/32]] map[ipBlock:map[cidr:fd00:ec2::23/128]]]"; peers["80/TCP"] != want {
		t.Errorf("egress on port 80 is %q, want %q", peers["80/TCP"], want)
	}
}
