package kubernetes

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

// eachHelm runs a test with each version of Helm.
func eachHelm(t *testing.T, test func(t *testing.T, x tools, helm string)) {
	t.Helper()
	for _, helm := range helms {
		t.Run(helm, func(t *testing.T) {
			t.Parallel()
			test(t, newTools(t, "helm"), helm)
		})
	}
}

func TestLint(t *testing.T) {
	t.Parallel()
	eachHelm(t, func(t *testing.T, x tools, helm string) {
		for _, values := range []string{exampleValues, fullValues} {
			x.run(t, helm, "lint", "--strict", chart, "-f", values)
		}
	})
}

func TestDocumentedValuesRender(t *testing.T) {
	t.Parallel()
	x := newTools(t, "helm")
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(readFile(t, "../../../docs/operate/kubernetes.md"), -1)
	if len(blocks) == 0 {
		t.Error("the page has no examples")
	}
	for _, block := range blocks {
		x.render(t, "helm", "shop", "-f", exampleValues, "-f", tempFile(t, block[1]))
	}
}

func TestInvalidValuesAreRefused(t *testing.T) {
	t.Parallel()
	const secret = "hunter2"
	// connector returns values with one connector, which is valid without fields.
	connector := func(fields string) string {
		return "{defaults: {files: {OUTBOXD_SOURCE_URL_FILE: {secret: db, key: url}}}, connectors: [{name: a, " + fields + "}]}"
	}
	sourceURL := func(url string) string { return connector(`env: {OUTBOXD_SOURCE_URL: "` + url + `"}`) }
	cases := []struct{ values, want string }{
		{`image: {repository: ""}`, "image.repository is required"},
		{`image: {tag: ""}`, "image.tag or image.digest is required"},
		{`image: {tag: 1.10}`, "tag"},
		{`image: {repository: "registry.example/outboxd:v1"}`, "repository"},
		{`replicaCount: 2`, "replicaCount"},
		{`connectors: []`, "connectors is empty"},
		{`connectors: [{name: a}, {name: a}]`, "connector a is listed twice"},
		{`connectors: [{name: Orders_EU}]`, "name"},
		{`connectors: [{name: ` + strings.Repeat("a", 41) + `}]`, "name"},
		{`connectors: [{name: a}]`, "no database is set"},
		{connector(`replica: 1`), "replica"},
		{connector(`replicas: -1`), "replicas"},
		{connector(`env: {OUTBOXD_KAFKA_BROKERS: ""}`), "no brokers are set"},
		{connector(`env: {OUTBOXD_NAME: b}`), "the chart sets OUTBOXD_NAME"},
		{connector(`env: {OUTBOXD_TABLES: [a, b]}`), "OUTBOXD_TABLES"},
		{connector(`env: {OUTBOXD_ON_NULL_KEY: null}`), "OUTBOXD_ON_NULL_KEY is null"},
		{connector(`env: {OUTBOXD_SOURCE_URL_FILE: /a}`), "both env and files"},
		{connector(`env: {OUTBOXD_CHECKPOINT: "file:/tmp/checkpoint"}`), "would be lost with the pod"},
		{connector(`env: {OUTBOXD_SINK: stdout}`), "would be lost with the pod"},
		{connector(`files: {OUTBOXD_SOURCE_PASSWORD: {secret: a, key: b}}`), "use OUTBOXD_SOURCE_PASSWORD_FILE"},
		{connector(`files: {A_FILE: {secret: a}}`), "key"},
		{connector(`files: {A_FILE: {secret: a, configMap: a, key: b}}`), "A_FILE"},
		{connector(`files: {OUTBOXD_SOURCE_PASSWORD_FILE: ` + secret + `}`), "OUTBOXD_SOURCE_PASSWORD_FILE"},
		{connector(`env: {PGPASSWORD: ` + secret + `}`), "PGPASSWORD holds a secret"},
		{connector(`env: {AWS_SECRET_ACCESS_KEY: ` + secret + `}`), "AWS_SECRET_ACCESS_KEY holds a secret"},
		{sourceURL("jdbc:postgresql://db/shop?user=a&password=" + secret), "holds a secret"},
		{sourceURL("host=db password = " + secret), "holds a secret"},
		{sourceURL("a:" + secret + "@tcp(db)/shop"), "holds a secret"},
		{`prometheusRule: {enabled: true}`, "needs podMonitor.enabled"},
		{`prometheusRule: {enabled: true, selector: 'a="b"', alerts: {Lag: {enabled: false}}}`, "Lag is not an alert"},
		{`prometheusRule: {enabled: true, selector: 'a="b"', alerts: {OutboxdDown: {threshold: 1}}}`, "OutboxdDown has no threshold"},
		{`networkPolicy: {egressPorts: [70000]}`, "egressPorts"},
	}
	for _, v := range config.Variables() {
		if v.Secret {
			cases = append(cases, struct{ values, want string }{connector(`env: {` + v.Name + `: "https://a:` + secret + `@b/c"}`), "set files." + v.Name + "_FILE"})
		}
	}
	eachHelm(t, func(t *testing.T, x tools, helm string) {
		x.render(t, helm, "shop", "-f", exampleValues, "-f", tempFile(t, connector("")))
		for _, tc := range cases {
			_, err := x.try(helm, "template", "shop", chart, "-f", exampleValues, "-f", tempFile(t, tc.values))
			if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), secret) {
				t.Errorf("%s: got %v; want %q, without the secret", tc.values, err, tc.want)
			}
		}
	})
}

// The secret check goes by name, so it could refuse an ordinary variable.
func TestOrdinaryVariablesAreAccepted(t *testing.T) {
	t.Parallel()
	env := []string{`OUTBOXD_SOURCE_URL: "jdbc:postgresql://relay@db:5432,db2:5432/shop"`, `OUTBOXD_SCHEMA_REGISTRY_URL: "https://a:8081,https://b:8081"`}
	for _, v := range config.Variables() {
		if !v.Secret && v.Name != "OUTBOXD_NAME" && v.Name != "OUTBOXD_HTTP_ADDR" {
			env = append(env, v.Name+": a")
		}
	}
	values := tempFile(t, "connectors: [{name: a, env: {"+strings.Join(env, ", ")+"}}]")
	d := newTools(t, "helm").render(t, "helm", "shop", "-f", exampleValues, "-f", values)["Deployment"][0]
	if got := len(d.list("spec.template.spec.containers.0.env")); got != len(env)+2 {
		t.Errorf("%d variables, want %d", got, len(env)+2)
	}
}

func TestLongNamesStayDistinct(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("c", 39)
	values := tempFile(t, `{defaults: {env: {OUTBOXD_SOURCE_URL: "postgres://db/shop"}}, connectors: [{name: `+long+`1}, {name: `+long+`2}]}`)
	deployments := newTools(t, "helm").render(t, "helm", strings.Repeat("r", 53), "-f", exampleValues, "-f", values)["Deployment"]
	a, b := deployments[0], deployments[1]
	if a.name() == b.name() || len(a.name()) > 63 {
		t.Errorf("names %s and %s", a.name(), b.name())
	}
	a.named("spec.template.spec.containers.0.env", "OUTBOXD_NAME").require(t, map[string]string{"value": long + "1"})
}

func TestZeroAndEmptyValuesOverrideDefaults(t *testing.T) {
	t.Parallel()
	values := tempFile(t, `
networkPolicy: {enabled: true, ingressFrom: [], egressPorts: [], eksPodIdentity: false}
serviceAccount: {create: false}
connectors:
  - name: a
    replicas: 0
    strategy: {type: Recreate}
    podDisruptionBudget: {enabled: false}
    topologySpreadConstraints: []
    env: {OUTBOXD_SOURCE_URL: "postgres://db/shop", OUTBOXD_ON_STOP: "", OUTBOXD_CHECKPOINT: "file:/data/a"}
    extraVolumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
    extraVolumeMounts: [{name: data, mountPath: /data}]
`)
	eachHelm(t, func(t *testing.T, x tools, helm string) {
		kinds := x.render(t, helm, "shop", "-f", exampleValues, "-f", values)
		if len(kinds["PodDisruptionBudget"])+len(kinds["ServiceAccount"]) > 0 {
			t.Error("a disabled resource is rendered")
		}
		d := kinds["Deployment"][0]
		d.require(t, map[string]string{
			"spec.replicas": "0", "spec.strategy": "map[type:Recreate]",
			"spec.template.spec.topologySpreadConstraints": "", "spec.template.spec.serviceAccountName": "default",
		})
		d.named("spec.template.spec.containers.0.env", "OUTBOXD_ON_STOP").require(t, map[string]string{"name": ""})
		kinds["NetworkPolicy"][0].require(t, map[string]string{"spec.ingress": "", "spec.egress.0.ports.0.port": "53", "spec.egress.1": ""})
	})
}

// A key whose entries are all commented out is null, and Helm then removes its default too.
func TestOptionalValuesCanBeNull(t *testing.T) {
	t.Parallel()
	values := tempFile(t, `
imagePullSecrets:
commonLabels:
nameOverride:
serviceAccount: {annotations: null, name: null}
podMonitor: {enabled: true, labels: null, interval: null, relabelings: null}
prometheusRule: {enabled: true, labels: null, alertLabels: null, alerts: null, selector: null}
networkPolicy: {enabled: true, ingressFrom: null, egressTo: null, extraEgress: null}
defaults:
  files:
  podLabels:
  podAnnotations:
  resources:
  strategy:
  minReadySeconds:
  startupProbe:
  topologySpreadConstraints:
  extraVolumeMounts:
  podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null} # OpenShift assigns these
`)
	eachHelm(t, func(t *testing.T, x tools, helm string) {
		x.render(t, helm, "shop", "-f", exampleValues, "-f", values)["Deployment"][0].require(t, map[string]string{
			"spec.template.spec.securityContext":           "map[runAsNonRoot:true seccompProfile:map[type:RuntimeDefault]]",
			"spec.template.spec.containers.0.startupProbe": "",
		})
	})
}
