package kubernetes

import (
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/outboxd/outboxd/test/support/harness"
)

const rulesFile = "../../../deploy/prometheus/rules.yml"

func TestChartHasTheSameRules(t *testing.T) {
	t.Parallel()
	if readFile(t, chart+"/files/rules.yml") != readFile(t, rulesFile) {
		t.Fatal("run: cp deploy/prometheus/rules.yml deploy/helm/outboxd/files/")
	}
	want := parse(t, readFile(t, rulesFile))
	if groups := want.list("groups"); len(groups) != 1 {
		t.Fatalf("%d groups; the chart renders only the first", len(groups))
	}
	got := newTools(t, "helm").render(t, "helm", "shop", "-f", exampleValues, "-f", tempFile(t, `prometheusRule: {enabled: true, selector: 'job=~"a$"'}`))["PrometheusRule"][0]
	rules := got.list("spec.groups.0.rules")
	if len(rules) != len(want.list("groups.0.rules")) {
		t.Fatalf("%d rules", len(rules))
	}
	for i, rule := range want.list("groups.0.rules") {
		for _, path := range []string{"alert", "for", "annotations", "labels.severity"} {
			rules[i].require(t, map[string]string{path: rule.text(path)})
		}
		expr, matcher := rules[i].text("expr"), `{job=~"a$"`
		unselected := strings.NewReplacer(matcher+"}", "", matcher+", ", "{").Replace(expr)
		if unselected != rule.text("expr") || strings.Count(expr, matcher) != strings.Count(expr, "outboxd_") {
			t.Errorf("%s: %s", rule.text("alert"), expr)
		}
	}
}

func TestReleasesAlertOnTheirOwnSeries(t *testing.T) {
	t.Parallel()
	x, dir := newTools(t, "helm"), t.TempDir()
	values := tempFile(t, `
podMonitor: {enabled: true}
prometheusRule:
  enabled: true
  alertLabels: {team: payments}
  alerts:
    OutboxdRetainedLog: {threshold: 10000000000, for: 0s, severity: page}
    OutboxdParked: {enabled: false}
`)
	for _, namespace := range []string{"prod", "staging", "dev"} {
		spec, err := yaml.Marshal(x.render(t, "helm", "shop", "-n", namespace, "-f", exampleValues, "-f", values)["PrometheusRule"][0].at("spec").value)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(dir, namespace+".yml"), string(spec))
	}
	test := writeFile(t, filepath.Join(dir, "test.yml"), readFile(t, "testdata/releases_test.yml"))
	harness.Output(t, harness.Output(t, ctl, "tool", "promtool"), "test", "rules", test)
}
