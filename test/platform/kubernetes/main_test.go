// Package kubernetes tests the Helm chart and the kustomization. TestCluster installs them on a real cluster of one
// node, which runs the image of make image. It needs root or sudo, and go test -exec ./isolate. The other tests only
// render the chart. See docs/development/platforms.md.
package kubernetes

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	ctl           = "../../support/services/ctl"
	chart         = "../../../deploy/helm/outboxd"
	exampleValues = "../../../deploy/helm/values-example.yaml"
	fullValues    = "testdata/full.yaml"
)

// helms are the programs of Helm 4 and Helm 3, which use different schema validators and apply methods.
var helms = []string{"helm", "helm3"}

func TestMain(m *testing.M) { harness.Main(m) }

// tools runs the programs of "ctl tool NAME" with an empty home, so that they cannot find the user's clusters.
type tools struct{ bin, home string }

func newTools(t *testing.T, name string) tools {
	t.Helper()
	return tools{harness.Output(t, ctl, "tool", name), t.TempDir()}
}

func (x tools) kubeconfig() string { return filepath.Join(x.home, "kubeconfig") }

func (x tools) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(x.bin, name), args...)
	cmd.Env = []string{"HOME=" + x.home, "KUBECONFIG=" + x.kubeconfig()}
	return cmd
}

// try returns a program's standard output. The error includes all its output.
func (x tools) try(name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := x.command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s%s", name, args[0], err, out, &stderr)
	}
	return string(out), nil
}

func (x tools) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := x.try(name, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// render returns the chart's resources by kind.
func (x tools) render(t *testing.T, helm, release string, args ...string) map[string][]object {
	t.Helper()
	kinds := map[string][]object{}
	for document := range strings.SplitSeq(x.run(t, helm, append([]string{"template", release, chart}, args...)...), "\n---\n") {
		o := parse(t, document)
		kinds[o.text("kind")] = append(kinds[o.text("kind")], o)
	}
	return kinds
}

// tempFile returns the path of a new file.
func tempFile(t *testing.T, content string) string {
	t.Helper()
	return writeFile(t, filepath.Join(t.TempDir(), "file.yaml"), content)
}

func writeFile(t *testing.T, path, content string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// object is a decoded YAML or JSON value.
type object struct{ value any }

func parse(t *testing.T, document string) (o object) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(document), &o.value); err != nil {
		t.Fatalf("%v in:\n%s", err, document)
	}
	return o
}

// at follows a path of keys and indexes, such as "spec.containers.0". A missing value is nil.
func (o object) at(path string) object {
	for step := range strings.SplitSeq(path, ".") {
		switch v := o.value.(type) {
		case map[string]any:
			o.value = v[step]
		case []any:
			i, err := strconv.Atoi(step)
			if err != nil || i >= len(v) {
				return object{}
			}
			o.value = v[i]
		default:
			return object{}
		}
	}
	return o
}

// text formats the value at path as fmt does, or returns "" if it is missing.
func (o object) text(path string) string {
	if v := o.at(path).value; v != nil {
		return fmt.Sprint(v)
	}
	return ""
}

func (o object) list(path string) (items []object) {
	values, _ := o.at(path).value.([]any)
	for _, v := range values {
		items = append(items, object{v})
	}
	return items
}

func (o object) fields(path string) map[string]string {
	values, _ := o.at(path).value.(map[string]any)
	fields := map[string]string{}
	for key, v := range values {
		fields[key] = fmt.Sprint(v)
	}
	return fields
}

// named returns the item of a list that has the given name.
func (o object) named(path, name string) object {
	for _, item := range o.list(path) {
		if item.text("name") == name {
			return item
		}
	}
	return object{}
}

func (o object) name() string { return o.text("metadata.name") }

// require compares the text at each path.
func (o object) require(t *testing.T, want map[string]string) {
	t.Helper()
	for path, text := range want {
		if got := o.text(path); got != text {
			t.Errorf("%s: %s = %q, want %q", o.name(), path, got, text)
		}
	}
}
