package manifests

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"

	"github.com/outboxd/outboxd/internal/config"
)

// cluster holds the resources that the kustomization generates, by name.
type cluster struct {
	deployments map[string]apps.Deployment
	budgets     map[string]policy.PodDisruptionBudget
	policies    map[string]networking.NetworkPolicy
	settings    map[string]core.ConfigMap
}

// add decodes a document strictly, because a cluster may silently ignore a mistyped field.
func add[T any](t *testing.T, to map[string]T, name string, document []byte) {
	t.Helper()
	var v T
	if err := yaml.UnmarshalStrict(document, &v); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if _, twice := to[name]; twice {
		t.Errorf("%s is defined twice", name)
	}
	to[name] = v
}

func kustomize(t *testing.T) cluster {
	t.Helper()
	all, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), "../kubernetes")
	if err != nil {
		t.Fatal(err)
	}
	c := cluster{map[string]apps.Deployment{}, map[string]policy.PodDisruptionBudget{}, map[string]networking.NetworkPolicy{}, map[string]core.ConfigMap{}}
	for _, r := range all.Resources() {
		document, err := r.AsYAML()
		if err != nil {
			t.Fatal(err)
		}
		switch r.GetKind() {
		case "Deployment":
			add(t, c.deployments, r.GetName(), document)
		case "PodDisruptionBudget":
			add(t, c.budgets, r.GetName(), document)
		case "NetworkPolicy":
			add(t, c.policies, r.GetName(), document)
		case "ConfigMap":
			add(t, c.settings, r.GetName(), document)
		default:
			t.Errorf("%s has an untested kind", r.GetName())
		}
	}
	return c
}

// selected returns the names of the deployments whose pods match selector.
func (c cluster) selected(t *testing.T, selector *v1.LabelSelector) (names []string) {
	t.Helper()
	s, err := v1.LabelSelectorAsSelector(selector)
	if err != nil {
		t.Fatal(err)
	}
	for name, d := range c.deployments {
		if s.Matches(labels.Set(d.Spec.Template.Labels)) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Each connector must have valid settings and a separate deployment, secret and disruption budget.
func TestConnectorsAreValidAndIsolated(t *testing.T) {
	c := kustomize(t)
	all := slices.Sorted(maps.Keys(c.deployments))
	if len(all) != 2 || len(c.budgets) != len(all) || len(c.settings) != len(all) {
		t.Fatalf("%d deployments, %d budgets, %d config maps", len(all), len(c.budgets), len(c.settings))
	}
	secrets := map[string]bool{}
	for name, d := range c.deployments {
		for what, selector := range map[string]*v1.LabelSelector{"deployment": d.Spec.Selector, "budget": c.budgets[name].Spec.Selector} {
			if got := c.selected(t, selector); !slices.Equal(got, []string{name}) {
				t.Errorf("the %s %s selects pods of %v", what, name, got)
			}
		}
		pod, update := d.Spec.Template.Spec, d.Spec.Strategy.RollingUpdate
		if *d.Spec.Replicas < 2 || update.MaxUnavailable.IntValue() != 0 || update.MaxSurge.IntValue() < 1 {
			t.Errorf("%s: want a standby and a surge-first rolling update", name)
		}
		if *pod.EnableServiceLinks || *pod.AutomountServiceAccountToken || !*pod.SecurityContext.RunAsNonRoot {
			t.Errorf("%s: the pod has service links, a service account token or root", name)
		}
		secret := pod.Volumes[0].Secret.SecretName
		if secrets[secret] {
			t.Errorf("%s: the secret %s is shared with another connector", name, secret)
		}
		secrets[secret] = true
		container := pod.Containers[0]
		if container.StartupProbe == nil || container.LivenessProbe == nil || container.ReadinessProbe == nil || !*container.SecurityContext.ReadOnlyRootFilesystem {
			t.Errorf("%s: a probe is missing, or the root filesystem is writable", name)
		}
		if !slices.ContainsFunc(container.VolumeMounts, func(m core.VolumeMount) bool { return m.MountPath == "/tmp" && !m.ReadOnly }) {
			t.Errorf("%s: outboxd verify has no writable /tmp", name)
		}
		if !strings.HasPrefix(container.Image, "registry.example/outboxd:") {
			t.Errorf("%s: image %s", name, container.Image)
		}
		grace := time.Duration(*pod.TerminationGracePeriodSeconds) * time.Second
		settings := c.loadConfig(t, container)
		if settings.HTTPToken == nil {
			t.Errorf("%s: pause, resume, skip and parked have no token in the pod", name)
		}
		if settings.Name != strings.TrimSuffix(name, "-outboxd") || grace < settings.DrainTimeout+10*time.Second {
			t.Errorf("%s: connector name %s, drain timeout %v, grace period %v; want a matching name and 10s to spare", name, settings.Name, settings.DrainTimeout, grace)
		}
	}
	for name, p := range c.policies {
		if got := c.selected(t, &p.Spec.PodSelector); !slices.Equal(got, all) || len(p.Spec.PodSelector.MatchLabels) == 0 {
			t.Errorf("network policy %s selects %v; want exactly the outboxd pods", name, got)
		}
	}
}

// loadConfig parses a container's environment as outboxd does.
func (c cluster) loadConfig(t *testing.T, container core.Container) *config.Config {
	t.Helper()
	var env []string
	for _, from := range container.EnvFrom {
		for name, value := range c.settings[from.ConfigMapRef.Name].Data {
			env = append(env, name+"="+value)
		}
	}
	for _, v := range container.Env {
		value := v.Value
		if strings.HasSuffix(v.Name, "_FILE") {
			value = secret(t, container, value)
		}
		env = append(env, v.Name+"="+value)
	}
	settings, warnings, err := config.Load(env)
	if err != nil || len(warnings) > 0 {
		t.Fatalf("%v %v", warnings, err)
	}
	return settings
}

// secret creates a local stand-in for a file mounted from the container's secret.
func secret(t *testing.T, container core.Container, file string) string {
	t.Helper()
	dir, key := path.Split(file)
	if dir != container.VolumeMounts[0].MountPath+"/" {
		t.Errorf("%s is outside the secret's mount path", file)
	}
	at := filepath.Join(t.TempDir(), key)
	if err := os.WriteFile(at, []byte(map[string]string{"source-url": "postgres://relay@db/shop", "http-token": "some-random-text"}[key]), 0o600); err != nil {
		t.Fatal(err)
	}
	return at
}

func TestPodMonitorScrapesEveryConnector(t *testing.T) {
	document, err := filesys.MakeFsOnDisk().ReadFile("../kubernetes/podmonitor.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var m struct {
		v1.TypeMeta   `json:",inline"`
		v1.ObjectMeta `json:"metadata"`
		Spec          struct {
			Selector  v1.LabelSelector `json:"selector"`
			Endpoints []struct {
				Port     string `json:"port"`
				Path     string `json:"path"`
				Interval string `json:"interval"`
			} `json:"podMetricsEndpoints"`
		} `json:"spec"`
	}
	if err := yaml.UnmarshalStrict(document, &m); err != nil {
		t.Fatal(err)
	}
	c := kustomize(t)
	if got := c.selected(t, &m.Spec.Selector); len(got) != len(c.deployments) {
		t.Errorf("selected %v, want every deployment", got)
	}
	for _, d := range c.deployments {
		if port := d.Spec.Template.Spec.Containers[0].Ports[0].Name; m.Spec.Endpoints[0].Port != port {
			t.Errorf("scraped port = %s, want %s", m.Spec.Endpoints[0].Port, port)
		}
	}
}
